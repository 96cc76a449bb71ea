package orderrun

// maxTail is how many bytes a tail keeps.
const maxTail = 64 << 10

// tailBuffer keeps the end of what is written to it.
type tailBuffer struct{ kept []byte }

func (t *tailBuffer) Write(p []byte) (int, error) {
	t.kept = append(t.kept, p...)
	t.kept = t.kept[max(0, len(t.kept)-maxTail):]
	return len(p), nil
}
