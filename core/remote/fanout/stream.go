package fanout

import (
	"bytes"
	"io"
	"sync"
	"unicode/utf8"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/lookup"
)

const (
	// maxLine is the maximum number of bytes buffered for an unfinished line. A longer line is written in
	// parts.
	maxLine = 64 << 10
	// maxWriteBatch is how many bytes of whole lines are collected before they are written.
	maxWriteBatch = 256 << 10
)

// lineBuffer is a writer that buffers its input and passes on only whole lines, so that machines cannot garble each
// other's output. It is safe for concurrent use.
type lineBuffer struct {
	renderLine func(dst, line []byte) []byte
	out        io.Writer // receives only whole lines

	mu          sync.Mutex
	partialLine []byte // the unfinished last line; shorter than maxLine
	err         error
}

func (l *lineBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	var batch []byte
	pass := func(line []byte) {
		if batch = l.renderLine(batch, line); len(batch) >= maxWriteBatch {
			l.emit(batch)
			batch = batch[:0]
		}
	}

	n := len(p)
	for len(p) > 0 && l.err == nil {
		line, whole := p, false
		if i := bytes.IndexByte(p, '\n'); i >= 0 {
			line, whole = p[:i+1], true
		}

		if remaining := maxLine - len(l.partialLine); len(line) > remaining {
			line, whole = line[:remaining], true
		}

		p = p[len(line):]
		if len(l.partialLine) > 0 || !whole {
			l.partialLine = append(l.partialLine, line...)
			line = l.partialLine
		}

		if !whole && len(line) < maxLine {
			break
		}

		cut := len(line)
		if line[cut-1] != '\n' {
			cut = completeUTF8Len(line)
		}

		pass(line[:cut])
		l.partialLine = append(l.partialLine[:0], line[cut:]...)
	}

	if len(batch) > 0 {
		l.emit(batch)
	}
	if l.err != nil {
		return 0, l.err
	}

	return n, nil
}

func (l *lineBuffer) emit(b []byte) {
	if l.err == nil {
		_, l.err = l.out.Write(b)
	}
}

// Flush writes the unfinished last line, if there is one.
func (l *lineBuffer) Flush() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.partialLine) > 0 {
		l.emit(l.renderLine(nil, l.partialLine))
		l.partialLine = nil
	}
	return l.err
}

// completeUTF8Len returns the length of b, excluding any incomplete UTF-8 sequence at the end.
func completeUTF8Len(b []byte) int {
	for i := 1; i < utf8.UTFMax && i < len(b); i++ {
		if at := len(b) - i; utf8.RuneStart(b[at]) {
			if !utf8.FullRune(b[at:]) {
				return at
			}
			break
		}
	}
	return len(b)
}

// LineWriter passes on a machine's output in whole lines. Flush writes the unfinished last line.
type LineWriter interface {
	io.Writer
	Flush() error
}

// renderRaw is the renderer for JSON output. It appends the line unchanged.
func renderRaw(dst, line []byte) []byte { return append(dst, line...) }

// prefixRenderer returns a renderer that starts each line with the machine's label.
func prefixRenderer(label string) func(dst, line []byte) []byte {
	prefix := label + ": "
	return func(dst, line []byte) []byte { return appendSanitized(append(dst, prefix...), line, prefix) }
}

// jsonRenderer returns a renderer that wraps each line in a wire.OutputLine document. In strict mode, each has the field "data".
func jsonRenderer(m lookup.Machine, stream string, strict bool) func(dst, line []byte) []byte {
	return func(dst, line []byte) []byte {
		o := wire.OutputLine{Machine: m.ID, Name: m.Name, Stream: stream, MachineRef: wire.NewMachineRef(m.ID, m.Name)}
		o.Data, o.DataB64 = toValidUTF8(string(line))
		if o.DataB64 != nil && !strict {
			o.Data = ""
		}
		return appendJSONLine(dst, o)
	}
}

// appendJSONLine appends v to dst as one line of JSON.
func appendJSONLine(dst []byte, v any) []byte {
	b := bytes.NewBuffer(dst)
	if err := command.WriteJSON(b, v, false); err != nil {
		panic(err) // cannot happen: documents contain only strings and numbers
	}
	return b.Bytes()
}
