package qiang

import "encoding/json"

// Rate is a rate limit on grab attempts.
type Rate struct {
	_ extensible

	WindowMs int64 `json:"window_ms"`
	// Attempts limits all callers together. Zero refuses every grab, unless PerPin or PerIP is set.
	// In that case, zero means the cluster's default.
	Attempts int64 `json:"attempts"`
	// PerPin and PerIP limit one account and one IP address. Zero means no limit.
	PerPin int64 `json:"per_pin"`
	PerIP  int64 `json:"per_ip"`
	// RefuseAll makes zero Attempts refuse every grab although PerPin or PerIP is set.
	RefuseAll bool `json:"-"`
}

// rateJSON tells an absent "attempts" from zero.
type rateJSON struct {
	WindowMs int64  `json:"window_ms"`
	Attempts *int64 `json:"attempts,omitempty"`
	PerPin   int64  `json:"per_pin,omitempty"`
	PerIP    int64  `json:"per_ip,omitempty"`
}

func (r Rate) limitsCallers() bool { return r.PerPin != 0 || r.PerIP != 0 }

// MarshalJSON omits Attempts if the cluster's default applies.
func (r Rate) MarshalJSON() ([]byte, error) {
	fields := rateJSON{WindowMs: r.WindowMs, PerPin: r.PerPin, PerIP: r.PerIP}
	if r.Attempts != 0 || r.RefuseAll || !r.limitsCallers() {
		fields.Attempts = &r.Attempts
	}
	return json.Marshal(fields)
}

// UnmarshalJSON sets RefuseAll where it is needed to send the same rate back.
func (r *Rate) UnmarshalJSON(data []byte) error {
	var fields rateJSON
	if err := json.Unmarshal(data, &fields); err != nil {
		return err
	}
	*r = Rate{WindowMs: fields.WindowMs, PerPin: fields.PerPin, PerIP: fields.PerIP}
	if fields.Attempts != nil {
		r.Attempts = *fields.Attempts
		r.RefuseAll = r.Attempts == 0 && r.limitsCallers()
	}
	return nil
}
