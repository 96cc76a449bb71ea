package kvstore

import (
	"encoding/binary"
	"errors"

	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/planed/machine"
)

// A store that replicas share encodes each Hot value as two byte strings. The "summary" is derived from the
// machine's row and changes only when the row does. The "pulse" holds the fields that any request can change.
// Add new fields at the end, where an older planed ignores them. Fields that are missing from an older encoding
// decode as zero.

// The lengths, in bytes, of a summary and a pulse in the first version of the encoding. Anything shorter is
// damaged.
const minSummary, minPulse = 346, 106

// SummaryInterval is the position of the byte with a machine's own interval. A summary ends before it if the machine
// has none, so that every version of planed derives the same summary from such a row.
const SummaryInterval = minSummary

func (h *Hot) summaryFields() [26]any {
	c, k := &h.Credential, &h.Credential.Keys
	return [...]any{&c.Generation, &c.Current, &c.Next, &c.Superseded[0], &c.Superseded[1], &c.EverAccepted, &c.Deleted,
		&k.Enabled, (*uint8)(&k.RequestedKind), &k.Current, &k.Next, &k.Previous, &h.bodyDigest, (*secret.Digest)(&h.instance),
		&h.logsRequestedAt, &h.RotateRequestedAt, &h.probeRequestedAt, &h.StagedAt, &h.CertExpiresAt, &h.gateVersion, &h.urlVersion, &h.trustVersion, &h.logLines, &h.hasReportedState, &h.cloneSuspected,
		(*uint8)(&h.interval)}
}

func (h *Hot) pulseFields() [15]any {
	l, s := h.clones.FieldPointers(), h.Sequence.FieldPointers()
	return [...]any{&h.oldSecretSeenAt, &h.barredSecretSeenAt, h.rateLimiter.FieldPointer(), h.uploadLimiter.FieldPointer(), &h.cloneSuspected, s[0], s[1], s[2], l[0], l[1], l[2], l[3], l[4], l[5], l[6]}
}

// Summary encodes the fields that UpdateFromRow sets.
func (h *Hot) Summary() []byte {
	fields := h.summaryFields()
	summary := pack(make([]byte, 0, 352), fields[:])
	if h.interval == 0 {
		return summary[:SummaryInterval]
	}
	return summary
}

// Pulse encodes the fields that can change with every request. The result has a fixed length.
func (h *Hot) Pulse() []byte {
	fields := h.pulseFields()
	return pack(make([]byte, 0, 112), fields[:])
}

// Unpack decodes the results of Summary and Pulse into h.
func (h *Hot) Unpack(summary, pulse []byte) error {
	s, p := h.summaryFields(), h.pulseFields()
	if len(summary) < minSummary || len(pulse) < minPulse {
		return errors.New("the summary of a machine is damaged")
	}

	*h = Hot{Orders: h.Orders}
	unpack(pulse, p[:])
	suspected := h.cloneSuspected
	unpack(summary, s[:])

	// As in UpdateFromRow, reset the clone detection (machine.CloneDetector) when the machine is no longer a suspected clone.
	if suspected && !h.cloneSuspected {
		h.clones = machine.CloneDetector{}
	}

	return nil
}

func pack(b []byte, fields []any) []byte {
	for _, field := range fields {
		switch v := field.(type) {
		case *secret.Digest:
			b = append(b, v[:]...)
		case *[16]byte:
			b = append(b, v[:]...)
		default:
			b, _ = binary.Append(b, binary.BigEndian, v) // never fails for numbers
		}
	}
	return b
}

func unpack(b []byte, fields []any) {
	for _, field := range fields {
		var n int
		switch v := field.(type) {
		case *secret.Digest:
			n = copy(v[:], b)
		case *[16]byte:
			n = copy(v[:], b)
		default:
			n, _ = binary.Decode(b, binary.BigEndian, v) // a missing field stays zero
		}
		b = b[n:]
	}
}
