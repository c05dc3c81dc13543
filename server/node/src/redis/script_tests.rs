//! Tests that the published scripts are recognised and their calls are parsed.

use super::*;

fn parsed(call: &str) -> Result<Grab, Problem> {
    let args: Vec<&[u8]> = call.split(' ').map(str::as_bytes).collect();
    parse_grab(&args, &Vec::new())
}

#[test]
fn a_published_text_is_never_changed() {
    let shas =
        ["7e05b9600d104d9d52aaf65071004c1ab8e0b92f", "04bf56755da7d49abfa6261a437c2b3295ad0170"];
    let published: Vec<&str> = PUBLISHED.iter().map(|found| &*found.sha).collect();
    assert_eq!(published[..2], shas);
    for published in &*PUBLISHED {
        assert_eq!(Script::of_text(published.text.as_bytes()), Some(published.script));
    }
    assert_eq!(Script::of_text(b"return 1"), None);
}

#[test]
fn a_call_names_its_promotion_in_every_key() {
    let keys = "C_{red}_S C_{red}_P C_{red}_I C_{red}_R";
    let call = format!("EVALSHA x 4 {keys} o-1 alice 203.0.113.9 2 100 3 9999999999");
    let grab = parsed(&call).unwrap();
    let item = &grab.items[0];
    assert_eq!((item.promotion_id.as_str(), item.quantity), ("red", 2));
    let caller_limits = CallerLimits { attempts: Some(100), per_pin: Some(3), per_ip: None };
    assert_eq!(grab.caller_limits, caller_limits);
    assert_eq!(grab.channel.as_str(), "app");
    for more in ["qq", "qq text"] {
        let grab = parsed(&format!("{call} {more}")).unwrap();
        assert_eq!(grab.channel.as_str(), "qq");
    }
    for (field, wrong) in [
        ("keys", call.replace("C_{red}_I", "C_{blue}_I")),
        ("keys", call.replace(" 4 ", " 3 ")),
        ("keys", "EVALSHA x 4 C_{red}_S".to_owned()),
        ("arguments", call.replace(" 9999999999", "")),
        ("per_pin", call.replace(" 3 ", " many ")),
        ("arguments", format!("{call} app json")),
        ("channel", format!("{call} fax")),
    ] {
        assert_eq!(parsed(&wrong).unwrap_err().field(), field, "{wrong}");
    }
    let none = parsed(&call.replace("9 2 ", "9 0 ")).unwrap_err();
    assert_eq!(result_code(&none), Some(-8));
}
