package wire

import "time"

// AdmitRequest is the body of POST /v1/machines, which admits a machine. The workstation creates the
// credential's secret and sends only its digest, so the plane never has the secret. The request is idempotent,
// so it is safe to retry. The caller must be a logged-in person (R8).
type AdmitRequest struct {
	InstallationDigest string            `json:"installation_digest"` // SHA-256 of the installation ID's 32 hexadecimal digits
	CredentialDigest   string            `json:"credential_digest"`   // SHA-256 of the credential's secret
	MachineName        string            `json:"name,omitempty"`      // takes precedence over the name that the machine suggests
	Labels             map[string]string `json:"labels,omitempty"`
	InstallScope       string            `json:"scope,omitempty"`           // user | system
	ServiceManager     string            `json:"service_manager,omitempty"` // a plugin's name, such as systemd
	TouchProof         *Touch            `json:"touch,omitempty"`           // proof that the person touched a security key, if the plane requires it
	// AdmissionExpiresS admits the machine in advance. It must join (see Joining) and check in within this time, which is at most
	// MaxAdmissionLifetime. Older planes refuse the field.
	AdmissionExpiresS float64 `json:"expires_s,omitempty"`
	// JoinTokenDigest is the SHA-256 of a join token for an admission in advance. Older planes refuse the field.
	JoinTokenDigest string `json:"join_token_digest,omitempty"`
	// AgainAs recreates a machine under its former ID. Older planes refuse the field.
	AgainAs *FormerIdentity `json:"again,omitempty"`
	// NeedsFreeName makes the plane refuse a name that another machine has, whether MachineName gives it or the machine
	// suggests it later (R14). It travels as QueryFreeName, because older planes refuse unknown fields.
	NeedsFreeName bool `json:"-"`
}

// QueryFreeName is the query parameter for AdmitRequest.NeedsFreeName. Its value is "true".
const QueryFreeName = "free_name"

// MaxAdmissionLifetime is the longest time for which a machine can be admitted in advance.
const MaxAdmissionLifetime = 90 * 24 * time.Hour

// MachineAdmission describes an admission in advance that no machine has used yet.
type MachineAdmission struct {
	ExpiresAt Time `json:"expires_at"` // when the admission expires if no machine has used it
	Expired   bool `json:"expired"`    // by the plane's clock
}

// Values of AdmitAnswer.Status.
const (
	AdmitNew           = "new"      // the plane created a machine record with this credential as generation 1
	AdmitReplaced      = "replaced" // the machine's previous credential was never used, so this one replaced it
	AdmitSame          = "same"     // the machine record already has this credential, so nothing was changed
	AdmitAlreadyActive = "living"   // the machine has already used a different credential, so nothing was changed
)

// AdmitAnswer answers an AdmitRequest.
type AdmitAnswer struct {
	Machine              string `json:"machine"`
	CredentialGeneration int64  `json:"generation"`
	Status               string `json:"status"`
	MachineName          string `json:"name"`
	Owner                string `json:"owner"`
	// GateToken is the gate token that the machine should use, if the plane has one.
	GateToken *CredentialGate `json:"gate,omitempty"`
	// JoinTokenAccepted means that the request's join token takes the place of GateToken. It is false while an older
	// replica serves.
	JoinTokenAccepted bool `json:"join_token,omitempty"`
}

// CodeTouchRequired (status 403) means that a request to admit or approve a machine lacks the "touch" field. A
// plane started with --require-touch needs this proof that the person touched a security key.
const CodeTouchRequired = "touch_required"

// Touch proves that a person touched a security key to admit or approve one machine. The security
// key adds a user-presence flag to the data that it signs.
type Touch struct {
	Nonce     string `json:"nonce"`      // the Nonce of a ChallengeAnswer
	PublicKey string `json:"public_key"` // in the format of authorized_keys, with a type that starts with sk-
	Signature string `json:"signature"`  // armored SSHSIG over AdmitTextToSign, in NamespaceAdmit
}

// AdmitTextToSign returns the bytes that Touch.Signature covers: the plane's nonce, its URL, and an AdmitTouchSubject
// or ApproveTouchSubject.
func AdmitTextToSign(nonce, url, subject string) []byte {
	return []byte("fleet admit\nnonce " + nonce + "\nurl " + url + "\n" + subject + "\n")
}

// AdmitTouchSubject builds the "subject" argument of AdmitTextToSign from an AdmitRequest's installation and credential
// digests.
func AdmitTouchSubject(installation, credential string) string {
	return "installation " + installation + "\ncredential " + credential
}

// ApproveTouchSubject builds the "subject" argument of AdmitTextToSign from an enrollment's short code. Normalize the
// code with NormalizeEnrollCode first.
func ApproveTouchSubject(code string) string { return "code " + code }
