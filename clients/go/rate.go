package qiang

import v2 "qiang/v2"

// Rate is a rate limit on grab attempts.
type Rate struct {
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

// MarshalJSON omits Attempts if the cluster's default applies.
func (r Rate) MarshalJSON() ([]byte, error) { return convert[v2.Rate](r).MarshalJSON() }

// UnmarshalJSON sets RefuseAll where it is needed to send the same rate back.
func (r *Rate) UnmarshalJSON(data []byte) error { return unmarshalAs[v2.Rate](data, r) }
