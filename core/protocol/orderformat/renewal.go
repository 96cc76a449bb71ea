package orderformat

import (
	"encoding/hex"
	"strings"

	"fleet.example/fleet/core/protocol/machinekey"
)

// Everybody who has the old key and audience can make a RenewalAnnouncement, so a machine also signs its renewed key. Released
// programs refuse a longer RenewalAnnouncement. The signature therefore ends the detail of the blocker that has it.
const signatureMark = "; signature "

// RenewalSignatureSuffix returns the end of that detail, or "" if the key cannot sign.
func (a AudienceKey) RenewalSignatureSuffix(key *machinekey.Key, machine string) string {
	if key == nil {
		return ""
	}
	signature, err := key.SignRaw(machinekey.AudienceKey, machine, []byte(a.String()))
	if err != nil {
		return ""
	}
	return signatureMark + hex.EncodeToString(signature)
}

// HasRenewalSignature reports whether a detail ends with the RenewalSignatureSuffix of this key.
func (a AudienceKey) HasRenewalSignature(detail string, key machinekey.Public, machine string) bool {
	_, text, _ := strings.Cut(detail, signatureMark)
	signature, err := hex.DecodeString(text)
	return err == nil && key.VerifyRaw(machinekey.AudienceKey, machine, []byte(a.String()), signature) == nil
}
