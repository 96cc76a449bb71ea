package machine

// Fields returns pointers to all fields of d, so that a database store can save and load them. Do not reorder
// the pointers: their order is part of the storage format.
func (d *CloneDetector) Fields() [7]any {
	return [...]any{&d.latest.run, &d.latest.mark, &d.latest.echo, &d.other.run, &d.other.mark, &d.other.echo, &d.switches}
}

// Fields returns pointers to all fields of s. See CloneDetector.FieldPointers.
func (s *Sequence) Fields() [3]any { return [...]any{&s.run, &s.seq, &s.late} }

// Field returns a pointer to the only field of l. See CloneDetector.FieldPointers.
func (l *RateLimiter) Field() any { return &l.fullAt }
