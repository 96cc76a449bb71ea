package wire

// MaxDepotReaders is the maximum length of OrderDepot.Readers.
const MaxDepotReaders = 256

// OrderDepot tells a machine where to upload the output of an order. It is part of the signed and sealed order, so the
// plane never sees it. Package depot describes the format of the uploads.
type OrderDepot struct {
	URL string `json:"url"`
	Pin string `json:"pin"` // sha256:HEX, the digest of the depot's public key
	// Token lets the machine write the objects of this order, and no others.
	Token      string     `json:"token"`
	Readers    []string   `json:"readers"`     // the public age keys for which the machine seals the objects
	LimitBytes int64      `json:"limit_bytes"` // for all objects of the order together
	Until      HashedTime `json:"until"`       // from this time on, the depot neither accepts nor keeps the objects
}

func (d *OrderDepot) valid() bool {
	hasReaders := len(d.Readers) > 0 && len(d.Readers) <= MaxDepotReaders
	return hasReaders && d.URL != "" && d.Pin != "" && d.Token != "" && d.LimitBytes > 0 && !d.Until.IsZero()
}
