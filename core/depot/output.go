package depot

import (
	"encoding/binary"
	"math"
)

const (
	// StreamOutput is the stream that has an order's standard output and standard error.
	StreamOutput = "output"
	// MaxPartBytes is how many bytes of output an OutputPart has at most. Such a part fits into an object even if each byte is a
	// piece of its own.
	MaxPartBytes = 1 << 20
	// MaxOutputBytes is the limit of a slot that holds only output, in bytes. A machine keeps the last OutputReserveBytes bytes
	// of it free for the end of the output.
	MaxOutputBytes     = 64<<20 + OutputReserveBytes
	OutputReserveBytes = 2 * MaxObjectBytes
)

// OutputPart is a range of an order's output. Offsets count the bytes of both streams together, as they do in a session. The
// output between the end of the previous part and Offset is not in the depot.
type OutputPart struct {
	Offset int64
	Pieces []OutputPiece
}

// OutputPiece is consecutive output of one stream.
type OutputPiece struct {
	IsStderr bool
	Data     []byte
}

// Add appends a copy of the data.
func (p *OutputPart) Add(stderr bool, data []byte) {
	if n := len(p.Pieces); n == 0 || p.Pieces[n-1].IsStderr != stderr {
		p.Pieces = append(p.Pieces, OutputPiece{IsStderr: stderr})
	}
	last := &p.Pieces[len(p.Pieces)-1]
	last.Data = append(last.Data, data...)
}

// Encode encodes the part. The offset is a varint. Each piece begins with a varint that is twice its length, plus 1 for
// standard error.
func (p *OutputPart) Encode() []byte {
	body := binary.AppendUvarint(nil, uint64(p.Offset))
	for _, piece := range p.Pieces {
		head := uint64(len(piece.Data)) << 1
		if piece.IsStderr {
			head |= 1
		}
		body = binary.AppendUvarint(body, head)
		body = append(body, piece.Data...)
	}
	return body
}

// ParseOutputPart decodes the result of OutputPart.Encode. The pieces point into the body.
func ParseOutputPart(body []byte) (OutputPart, error) {
	offset, n := binary.Uvarint(body)
	if n <= 0 || offset > math.MaxInt64-MaxPartBytes {
		return OutputPart{}, errDamaged
	}

	part := OutputPart{Offset: int64(offset)}
	remaining := uint64(MaxPartBytes)
	for rest := body[n:]; len(rest) > 0; {
		head, n := binary.Uvarint(rest)
		size := head >> 1
		if n <= 0 || size == 0 || size > remaining || size > uint64(len(rest)-n) {
			return OutputPart{}, errDamaged
		}
		rest = rest[n:]
		part.Pieces = append(part.Pieces, OutputPiece{IsStderr: head&1 == 1, Data: rest[:size]})
		rest = rest[size:]
		remaining -= size
	}

	return part, nil
}

// EncodeOutputTrailer returns the body of the optional object after an output's last part. It states the size of the
// standard output, so that a reader can tell whether the gaps are only in standard error. Older readers stop at the last
// part.
func EncodeOutputTrailer(stdoutBytes int64) []byte {
	return binary.AppendUvarint(nil, uint64(stdoutBytes))
}
