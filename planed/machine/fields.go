package machine

// FieldPointers returns pointers to all fields of d, so that a database store can save and load them. Do not reorder
// the pointers: their order is part of the storage format.
func (d *CloneDetector) FieldPointers() [7]any {
	return [...]any{&d.latest.instanceHash, &d.latest.mark, &d.latest.echo, &d.other.instanceHash, &d.other.mark, &d.other.echo, &d.switches}
}

// FieldPointers returns pointers to all fields of s. See CloneDetector.FieldPointers.
func (s *Sequence) FieldPointers() [3]any { return [...]any{&s.instanceHash, &s.seq, &s.lateSeq} }

// FieldPointer returns a pointer to the only field of l. See CloneDetector.FieldPointers.
func (l *RateLimiter) FieldPointer() any { return &l.fullAt }
