package rollback

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"

	"fleet.example/fleet/core/protocol/wire"
)

// receipt says that the audit log contained a head during an epoch. It is encoded as base64url of the epoch and the sequence
// number (8 bytes each, big-endian), the first half of the hash, and the first half of an HMAC-SHA256 of these.
type receipt struct {
	epoch int64
	head  wire.AuditHead
}

const (
	halfHashLen = sha256.Size / 2
	signedLen   = 8 + 8 + halfHashLen
)

func receiptMAC(key, signed []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(signed)
	return mac.Sum(nil)[:halfHashLen]
}

func (r receipt) encode(key []byte) string {
	hash, _ := hex.DecodeString(r.head.Hash) // planed check reports a damaged hash
	signed := make([]byte, signedLen)
	binary.BigEndian.PutUint64(signed, uint64(r.epoch))
	binary.BigEndian.PutUint64(signed[8:], r.head.Seq)
	copy(signed[16:], hash)
	return base64.RawURLEncoding.EncodeToString(append(signed, receiptMAC(key, signed)...))
}

// parseReceipt returns false unless the text was encoded with this key.
func parseReceipt(key []byte, text string) (receipt, bool) {
	if len(text) != wire.ReceiptLen {
		return receipt{}, false
	}
	raw, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(raw) != signedLen+halfHashLen || !hmac.Equal(raw[signedLen:], receiptMAC(key, raw[:signedLen])) {
		return receipt{}, false
	}
	head := wire.AuditHead{Seq: binary.BigEndian.Uint64(raw[8:]), Hash: hex.EncodeToString(raw[16:signedLen])}
	return receipt{int64(binary.BigEndian.Uint64(raw)), head}, true
}
