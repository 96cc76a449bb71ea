package machine

// Fields returns pointers to all values, for a store that shares them between replicas. Their order is a stored
// format.
func (l *Lines) Fields() [7]any {
	return [...]any{&l.latest.run, &l.latest.mark, &l.latest.echo, &l.other.run, &l.other.mark, &l.other.echo, &l.turns}
}

// Fields is like Lines.Fields.
func (s *Sequence) Fields() [3]any { return [...]any{&s.run, &s.seq, &s.late} }

// Field is like Lines.Fields.
func (m *Meter) Field() any { return &m.full }
