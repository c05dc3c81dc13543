package qiang

import (
	"cmp"
	"encoding/json"
)

// MarshalJSON sends a price without OriginalCents as a single price. An original price of zero would
// show the product as free outside the sale.
func (p Price) MarshalJSON() ([]byte, error) {
	type fields Price
	p.OriginalCents = cmp.Or(p.OriginalCents, p.PromotionCents)
	return json.Marshal(fields(p))
}
