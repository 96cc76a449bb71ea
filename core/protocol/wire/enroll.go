package wire

import "strings"

// Paths for enrolling a machine with a short code (R7).
const (
	// The machine sends its requests to these paths.
	PathEnroll     = "/v1/enroll"      // POST EnrollRequest
	PathEnrollPoll = "/v1/enroll/poll" // asks whether the request was approved

	// To view, approve or deny an enrollment, a client POSTs a CodeRequest to one of these paths.
	PathEnrollmentLook    = "/v1/enrollments/look"
	PathEnrollmentApprove = "/v1/enrollments/approve"
	PathEnrollmentDeny    = "/v1/enrollments/deny"

	PathApprovePage = "/approve" // the web page, for a person's browser
)

// CodeAlphabet holds the characters of short codes. It is Crockford's base 32,
// which has no characters that look alike.
const CodeAlphabet = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"

// CodeLength is the number of characters in a short code: 40 bits.
const CodeLength = 8

// NormalizeEnrollCode converts a short code that a person typed to its normal form: eight
// characters of CodeAlphabet. It accepts lower case, dashes and white space
// anywhere, O for 0, and I and L for 1. If ok is false, the text is not a code.
func NormalizeEnrollCode(s string) (code string, ok bool) {
	code, ok = NormalizeCodeChars(s)
	if !ok || len(code) != CodeLength {
		return "", false
	}
	return code, true
}

// NormalizeCodeChars is like NormalizeEnrollCode, but accepts any number of characters in a text of up to 64 bytes.
func NormalizeCodeChars(s string) (letters string, ok bool) {
	if len(s) > 64 {
		return "", false
	}

	b := make([]byte, 0, CodeLength)
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c >= 'a' && c <= 'z' {
			c -= 'a' - 'A'
		}

		switch c {
		case '-', ' ', '\t', '\r', '\n':
			continue
		case 'O':
			c = '0'
		case 'I', 'L':
			c = '1'
		}

		if strings.IndexByte(CodeAlphabet, c) < 0 {
			return "", false
		}
		b = append(b, c)
	}

	return string(b), true
}

// FormatEnrollCode formats a result of NormalizeEnrollCode for display, as in ABCD-1234.
func FormatEnrollCode(code string) string {
	if len(code) != CodeLength {
		return code
	}
	return code[:CodeLength/2] + "-" + code[CodeLength/2:]
}

// EnrollRequest is the body of POST /v1/enroll. The machine creates two secrets, one for the
// credential and one for polling, and sends only their digests.
type EnrollRequest struct {
	InstallationDigest string       `json:"installation_digest"` // as in AdmitRequest
	CredentialDigest   string       `json:"credential_digest"`   // SHA-256 of the credential's secret
	PollSecretDigest   string       `json:"poll_digest"`         // SHA-256 of the poll secret
	Report             EnrollReport `json:"report"`
	// SealedAudienceKey is the machine's order audience and key, sealed with the secret part of a long code. Older planes ignore it.
	SealedAudienceKey []byte `json:"sealed_address,omitempty"`
}

// EnrollReport is what a machine says about itself before a person approves it. It
// is for display and proves nothing.
type EnrollReport struct {
	Host           string `json:"host"`                      // the host name
	Account        string `json:"account"`                   // the OS account that agentd runs as
	OS             string `json:"os"`                        // as in GOOS
	Arch           string `json:"arch"`                      // as in GOARCH
	Version        string `json:"version"`                   // the agent's version
	Scope          string `json:"scope"`                     // user | system
	ServiceManager string `json:"service_manager,omitempty"` // a plugin's name, such as systemd
}

// EnrollAnswer answers an EnrollRequest. The code only identifies the request. It grants no
// access.
type EnrollAnswer struct {
	Code             string  `json:"code"` // formatted by FormatEnrollCode
	ApprovalURL      string  `json:"url"`  // the web page where a person enters the code; the URL does not contain the code
	ExpiresAt        Time    `json:"expires_at"`
	ExpiresS         float64 `json:"expires_s"`               // the time until ExpiresAt
	PollIntervalS    float64 `json:"poll_s"`                  // the time to wait between two polls
	KeepsAudienceKey bool    `json:"keeps_address,omitempty"` // the plane has stored EnrollRequest.SealedAudienceKey
}

// Values of EnrollPollAnswer.Status. Denied, expired and unknown enrollments have no status: they all get an
// identical 401 response.
const (
	EnrollWaiting  = "waiting"
	EnrollApproved = "approved" // returned only once
	// EnrollTaken tells a copy of an image that another device has joined with its installation ID.
	EnrollTaken = "taken"
)

// EnrollPollAnswer answers POST /v1/enroll/poll. The request uses the poll secret as its bearer token. The
// answer contains no secret. The fields after PollIntervalS are set if the status is EnrollApproved.
type EnrollPollAnswer struct {
	Status               string  `json:"status"`
	PollIntervalS        float64 `json:"poll_s,omitempty"` // the time to wait until the next poll
	MachineID            string  `json:"machine,omitempty"`
	CredentialGeneration int64   `json:"generation,omitempty"`
	MachineName          string  `json:"name,omitempty"`
	Owner                string  `json:"owner,omitempty"`
	SealedSignerKey      []byte  `json:"sealed_signer,omitempty"` // from the CodeRequest
}

// CodeRequest is the body of a request to show, approve or deny an enrollment, which is identified by its
// short code. The other fields are used only by an approval.
type CodeRequest struct {
	Code        string            `json:"code"`
	MachineName string            `json:"name,omitempty"` // takes precedence over the name that the machine suggests
	Labels      map[string]string `json:"labels,omitempty"`
	TouchProof  *Touch            `json:"touch,omitempty"` // signature over ApproveTouchSubject, if the plane runs with --require-touch
	// SealedSignerKey is the approver's public key, sealed with the secret part of a long code. Older planes refuse it.
	SealedSignerKey []byte `json:"sealed_signer,omitempty"`
}

// MaxSealedSigner limits a sealed public key, in bytes. An RSA key of 16,384 bits fits.
const MaxSealedSigner = 4 << 10

// Schemas of enrollments.
const (
	SchemaEnrollment = "fleet.enrollment/v1"
	SchemaEnrolled   = "fleet.enrolled/v1"
)

// Enrollment describes a machine that waits for approval.
type Enrollment struct {
	Schema            string       `json:"schema"`
	Code              string       `json:"code"`     // the code that a user must approve; free-form
	Unproven          bool         `json:"unproven"` // always true, as a reminder that Report is unverified
	Report            EnrollReport `json:"report"`
	RequestedAt       Time         `json:"requested_at"`             // when the machine asked for approval
	ExpiresAt         Time         `json:"expires_at"`               // when the code expires
	SealedAudienceKey []byte       `json:"sealed_address,omitempty"` // the machine's encryption key, protected from the plane
}

// EnrollDenied is the value of Enrolled.Status after a denial.
const EnrollDenied = "denied"

// Enrolled is the result of an approval or a denial. Machine, Name and Owner are
// set after an approval.
type Enrolled struct {
	Schema  string       `json:"schema"`
	Status  string       `json:"status"`            // AdmitNew, AdmitReplaced, AdmitSame or EnrollDenied
	Machine string       `json:"machine,omitempty"` // the machine's ID; absent after a denial
	Name    string       `json:"name,omitempty"`    // the machine's name; absent after a denial
	Owner   string       `json:"owner,omitempty"`   // the user who owns the machine; absent after a denial
	Report  EnrollReport `json:"report"`
}
