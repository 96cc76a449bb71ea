package wire

// The plane's login and logout paths.
const (
	PathChallenge = "/v1/login/challenge"
	PathLogin     = "/v1/login"
	PathLogout    = "/v1/logout"
	PathWhoami    = "/v1/whoami"
)

// LoginTextToSign returns the bytes that a person signs to log in: the plane's nonce and the URL
// that the person dialed. The URL prevents a relay attack. A malicious plane could pass on the
// nonce of another plane to the person. But the signature then contains the malicious plane's
// URL, so the other plane refuses it.
func LoginTextToSign(nonce, url string) []byte {
	return []byte("fleet login\nnonce " + nonce + "\nurl " + url + "\n")
}

// ChallengeAnswer answers POST /v1/login/challenge, which has an empty body.
type ChallengeAnswer struct {
	Nonce     string `json:"nonce"` // signed by the person to log in, admit a machine or change access rights
	ExpiresAt Time   `json:"expires_at"`
}

// LoginRequest is the body of POST /v1/login.
type LoginRequest struct {
	Nonce            string `json:"nonce"`                // the Nonce of a ChallengeAnswer
	PlaneURL         string `json:"url"`                  // the URL that the person dialed, normalized by NormalizePlaneURL
	PublicKey        string `json:"public_key"`           // in the format of authorized_keys
	Signature        string `json:"signature"`            // armored SSHSIG over LoginTextToSign, in NamespaceLogin
	InvitationSecret string `json:"invitation,omitempty"` // an invitation's secret; if set, the key is registered for the invited person
}

// LoginAnswer answers POST /v1/login. The plane stores only the token's digest.
type LoginAnswer struct {
	SessionToken string `json:"token"` // the bearer token of the login session
	Person       string `json:"person"`
	Role         string `json:"role"` // RoleOwner, RoleOperator or RoleMember
	ExpiresAt    Time   `json:"expires_at"`
}

// SchemaWhoami is the schema of Whoami.
const SchemaWhoami = "fleet.whoami/v1"

// Whoami answers GET /v1/whoami. It describes the person or automation token that sent the
// request.
type Whoami struct {
	Schema         string   `json:"schema"`
	PlaneURL       string   `json:"plane"`            // the plane's URL
	Kind           string   `json:"kind"`             // person | token
	Name           string   `json:"name"`             // the name of the person or automation token
	Role           string   `json:"role,omitempty"`   // the user's role, as in Person.Role; absent for a token
	Scopes         []string `json:"scopes,omitempty"` // the scopes of an automation token
	ActsForPerson  string   `json:"person,omitempty"` // the person for whom an automation token acts
	KeyFingerprint string   `json:"key,omitempty"`    // fingerprint of the key that a person logged in with
	ExpiresAt      *Time    `json:"expires_at"`       // when the login or token expires; null if unknown
}

// Paths for signing in to the plane's web pages.
const (
	PathSignInPage = "/web/sign-in"
	PathWebLinks   = "/v1/web/links"
)

// SchemaWebLink is the schema of WebLink.
const SchemaWebLink = "fleet.web-link/v1"

// WebLink answers POST /v1/web/links. Opening the URL signs the browser in to the plane's web pages as the
// person who requested it. The link works once and expires soon.
type WebLink struct {
	Schema    string `json:"schema"`
	SignInURL string `json:"url"`        // the link, which works once
	ExpiresAt Time   `json:"expires_at"` // when the link expires
	// AltPagesURL is the second name of the pages (planed serve --pages-url), if they have one. The link works there too.
	AltPagesURL string `json:"pages_url,omitempty"`
}
