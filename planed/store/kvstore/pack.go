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
const minSummaryLen, minPulseLen = 346, 106

// SummaryIntervalOffset is the position of the byte with a machine's own interval. A summary ends before it if the machine
// has none, so that every version of planed derives the same summary from such a row.
const SummaryIntervalOffset = minSummaryLen

func (h *Hot) rowDerivedFields() [26]any {
	c, k := &h.Credential, &h.Credential.MTLS
	return [...]any{&c.Generation, &c.CurrentSecret, &c.StagedSecret, &c.SupersededSecrets[0], &c.SupersededSecrets[1], &c.EverAccepted, &c.Deleted,
		&k.Enabled, (*uint8)(&k.RequestedKind), &k.CurrentKey, &k.StagedKey, &k.PreviousKey, &h.checkInBodyDigest, (*secret.Digest)(&h.agentInstanceID),
		&h.logsRequestedAt, &h.RotateRequestedAt, &h.probeRequestedAt, &h.CredentialStagedAt, &h.CertExpiresAt,
		&h.gateTokenVersion, &h.urlVersion, &h.trustRootsVersion, &h.requestedLogLines, &h.hasReportedLifecycle, &h.cloneSuspected,
		(*uint8)(&h.ownCheckInInterval)}
}

func (h *Hot) perRequestFields() [15]any {
	l, s := h.cloneDetector.FieldPointers(), h.CheckInSequence.FieldPointers()
	return [...]any{&h.oldSecretSeenAt, &h.barredBearerSeenAt, h.rateLimiter.FieldPointer(), h.logUploadLimiter.FieldPointer(), &h.cloneSuspected,
		s[0], s[1], s[2], l[0], l[1], l[2], l[3], l[4], l[5], l[6]}
}

// PackRowSummary encodes the fields that UpdateFromRow sets.
func (h *Hot) PackRowSummary() []byte {
	fields := h.rowDerivedFields()
	summary := pack(make([]byte, 0, 352), fields[:])
	if h.ownCheckInInterval == 0 {
		return summary[:SummaryIntervalOffset]
	}
	return summary
}

// PackPulse encodes the fields that can change with every request. The result has a fixed length.
func (h *Hot) PackPulse() []byte {
	fields := h.perRequestFields()
	return pack(make([]byte, 0, 112), fields[:])
}

// Unpack decodes the results of PackRowSummary and PackPulse into h.
func (h *Hot) Unpack(summary, pulse []byte) error {
	s, p := h.rowDerivedFields(), h.perRequestFields()
	if len(summary) < minSummaryLen || len(pulse) < minPulseLen {
		return errors.New("the summary of a machine is damaged")
	}

	*h = Hot{QueueSummary: h.QueueSummary}
	unpack(pulse, p[:])
	suspected := h.cloneSuspected
	unpack(summary, s[:])

	// As in UpdateFromRow, reset the clone detection (machine.CloneDetector) when the machine is no longer a suspected clone.
	if suspected && !h.cloneSuspected {
		h.cloneDetector = machine.CloneDetector{}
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
