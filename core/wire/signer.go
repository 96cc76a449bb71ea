package wire

import (
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

// SchemaSigners is the schema of Signers.
const SchemaSigners = "fleet.signers/v1"

// Signer is a public key whose signatures a machine accepts (R37).
type Signer struct {
	Fingerprint string `json:"fingerprint"` // as ssh-keygen -l prints it: SHA256:…
	Comment     string `json:"comment"`
	OrdersOnly  bool   `json:"orders_only"` // the key can sign orders, but not the plane's URL and trust roots
	Key         string `json:"key"`         // in the format of authorized_keys, without a comment
}

// Signers is the document that `agentd signers ls` prints.
type Signers struct {
	Schema  string   `json:"schema"`
	Signers []Signer `json:"signers"`
}

// IsFingerprint reports whether s is the fingerprint of an SSH key, as ssh-keygen -l prints it: SHA256:…. It
// accepts base64 padding.
func IsFingerprint(s string) bool {
	sum, ok := strings.CutPrefix(s, "SHA256:")
	raw, err := base64.RawStdEncoding.DecodeString(strings.TrimSuffix(sum, "="))
	return ok && err == nil && len(sum) <= 44 && len(raw) == sha256.Size
}
