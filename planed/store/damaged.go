package store

// DamagedError is the error for a store that cannot be opened because its data is damaged.
type DamagedError struct {
	Path    string
	Problem string // the first problem found
}

func (e *DamagedError) Error() string { return e.Path + " is damaged: " + e.Problem }

// SalvageableAudit describes the readable part of a damaged store.
type SalvageableAudit struct {
	// FirstEntry and LastEntry are the first and last sequence numbers of the newest intact part of the audit
	// log. Both are 0 if no entry is readable.
	FirstEntry, LastEntry uint64
	// MayBeTruncated is true if the log may have had entries after LastEntry.
	MayBeTruncated bool
}
