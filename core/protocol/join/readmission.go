package join

import (
	"fmt"

	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/wire"
)

// readmissionStatement is the statement that a machine signs. The signature also covers the machine's ID.
func readmissionStatement(planeURL string, r wire.Readmission) []byte {
	return fmt.Appendf(nil, "%q\n%d\n%q\n%q\n%q\n%d",
		planeURL, r.CredentialGeneration, r.CredentialDigest, r.InstallationDigest, r.MTLSKeyDigest, r.ExpiresAt.Unix())
}

// SignReadmission returns the value for r.Signature (R57).
func SignReadmission(key *machinekey.Key, planeURL string, r wire.Readmission) ([]byte, error) {
	return key.SignRaw(machinekey.Readmission, r.MachineID, readmissionStatement(planeURL, r))
}

// VerifyReadmission returns nil if the key signed the request for this plane. The caller must check the expiry.
func VerifyReadmission(key machinekey.Public, planeURL string, r wire.Readmission) error {
	return key.VerifyRaw(machinekey.Readmission, r.MachineID, readmissionStatement(planeURL, r), r.Signature)
}
