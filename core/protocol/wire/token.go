package wire

// Schemas of automation tokens.
const (
	SchemaToken  = "fleet.token/v1"
	SchemaTokens = "fleet.tokens/v1"
)

// Scopes that an automation token can have. Some requests always require a logged-in person, whatever the scope
// (R8).
const (
	ScopeRead   = "read"
	ScopeRotate = "rotate"
	ScopeOrder  = "order"
	ScopeLogs   = "logs"
)

// TokenRequest is the body of POST /v1/tokens at the plane.
type TokenRequest struct {
	Name     string   `json:"name"`
	Scopes   []string `json:"scopes"`
	ExpiresS float64  `json:"expires_s"` // the lifetime from now; required
}

// Token describes an automation token, without its secret.
type Token struct {
	Schema    string   `json:"schema,omitempty"`
	Name      string   `json:"name"`
	Owner     string   `json:"owner"` // the person who made it
	Scopes    []string `json:"scopes"`
	CreatedAt Time     `json:"created_at"`
	ExpiresAt Time     `json:"expires_at"`
	LastUsed  *Time    `json:"last_used"`
}

// TokenCreated answers POST /v1/tokens. It is the only document that contains
// the secret.
type TokenCreated struct {
	Token
	Secret string `json:"secret"`
}

// TokenDeleted answers DELETE /v1/tokens/NAME.
type TokenDeleted struct {
	CancelledOrders int `json:"orders,omitempty"` // how many waiting orders were cancelled because they were submitted with the token
}

// Tokens answers GET /v1/tokens.
type Tokens struct {
	Schema string  `json:"schema"`
	Tokens []Token `json:"tokens"`
}
