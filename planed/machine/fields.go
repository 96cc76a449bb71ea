package machine

// Fields returns pointers to all fields of l, so that a database store can save and load them. Do not reorder
// the pointers: their order is part of the storage format.
func (l *Lines) Fields() [7]any {
	return [...]any{&l.latest.run, &l.latest.mark, &l.latest.echo, &l.other.run, &l.other.mark, &l.other.echo, &l.turns}
}

// Fields returns pointers to all fields of s. See Lines.Fields.
func (s *Sequence) Fields() [3]any { return [...]any{&s.run, &s.seq, &s.late} }

// Field returns a pointer to the only field of m. See Lines.Fields.
func (l *RateLimiter) Field() any { return &l.fullAt }
