//! The leader writes no record that needs a newer protocol than its cluster uses.

use qiang_engine::Refusal;

use crate::sale_script::SaleScript;
use crate::script::ScriptLine;

#[test]
fn a_term_or_a_mark_is_written_only_with_the_protocol_that_has_added_it() {
    for line in
        ["create B quantity=1 list=9 strict", "change A count_waiting=false", "book o ann paid=A:1"]
    {
        let mut sale = SaleScript::new();
        sale.accepts("create A quantity=1");
        let needed = ScriptLine::of(line).command().min_protocol_version();

        sale.protocol_version = needed - 1;
        assert_eq!(sale.result(line), Err(Refusal::Unavailable), "{line}");
        sale.protocol_version = needed;
        sale.accepts(line);
    }
}
