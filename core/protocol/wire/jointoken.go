package wire

import "strings"

// A join token takes the place of the gate token in a disk image or an admission file, so that these outlast a rotation
// (R26). It opens only the routes for joining. The person's computer makes it, and the plane keeps its digest.
const (
	JoinTokenPrefix = "fn_"
	// PathJoinTokens returns JoinTokens, and takes an ImageTokenRequest. An admission gets its token with the AdmitRequest.
	PathJoinTokens = "/v1/join-tokens"
)

// IsJoinToken reports whether a value of HeaderGate has the form of a join token.
func IsJoinToken(value string) bool {
	return strings.HasPrefix(value, JoinTokenPrefix) && len(value) <= maxGateLen
}

// JoinTokenAsGate returns a join token in the form of a gate token. An agent that knows no join tokens presents it all the same,
// and fetches the gate token when the plane has refused its first check-in.
func JoinTokenAsGate(token string) *CredentialGate { return &CredentialGate{Version: 1, Value: token} }

// ImageTokenRequest is the body of POST /v1/join-tokens.
type ImageTokenRequest struct {
	TokenDigest    string `json:"digest"` // SHA-256 of the token
	ImageName      string `json:"name"`   // of the image
	ImagePublicKey string `json:"key"`    // the public key by which the team knows the image
}

// ImageToken describes the join token of a disk image.
type ImageToken struct {
	ImageTokenRequest
	CreatedAt Time `json:"created_at"`
}

// JoinTokens answers GET /v1/join-tokens.
type JoinTokens struct {
	Images              []ImageToken `json:"images"`
	AdmissionMachineIDs []string     `json:"admissions"` // the IDs of the machines whose admission has a join token
	// MaterialReplacedAt says for each kind of material when its present value took over. It omits a URL or root that never
	// changed.
	MaterialReplacedAt map[string]Time `json:"replaced"`
}
