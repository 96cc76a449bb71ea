package depot

import (
	"bytes"
	"compress/flate"
	"io"
	"slices"

	"fleet.example/fleet/core/protocol/wire"
)

// The bits of the byte that precedes an object's body.
const (
	flagLast       = 1
	flagCompressed = 2 // with DEFLATE (RFC 1951)
)

// minCompressed is the size from which a body is worth compressing, in bytes.
const minCompressed = 4 << 10

// AcceptCompression returns the readers for an order whose submitter can read compressed objects: the first one is
// named twice. A field of the order cannot say this, because released agents refuse unknown fields, and an agent can be
// rolled back while the order waits or uploads. Such an agent merely seals twice for that reader.
func AcceptCompression(readers []string) []string {
	if len(readers) == 0 || len(readers) >= wire.MaxDepotReaders {
		return readers
	}
	return slices.Concat(readers[:1], readers)
}

// acceptsCompression reverses AcceptCompression.
func acceptsCompression(readers []string) (distinct []string, accepts bool) {
	if len(readers) > 1 && readers[0] == readers[1] {
		return readers[1:], true
	}
	return readers, false
}

// compress returns the compressed body, or nil if that would save less than a tenth.
func compress(body []byte) []byte {
	if len(body) < minCompressed {
		return nil
	}
	out := &boundedBuffer{limit: len(body) - len(body)/10}
	w, _ := flate.NewWriter(out, flate.BestSpeed) // fails only for an invalid level
	if _, err := w.Write(body); err != nil || w.Close() != nil {
		return nil
	}
	return out.data
}

type boundedBuffer struct {
	data  []byte
	limit int
}

func (b *boundedBuffer) Write(p []byte) (int, error) {
	if len(b.data)+len(p) > b.limit {
		return 0, io.ErrShortWrite
	}
	b.data = append(b.data, p...)
	return len(p), nil
}

// decompress reverses compress. It refuses a body that would not fit into an object.
func decompress(compressed []byte) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(compressed)), MaxObject+1))
	if err != nil || len(body) > MaxObject {
		return nil, errDamaged
	}
	return body, nil
}
