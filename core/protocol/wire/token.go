package wire

// Schemas of automation tokens.
const (
	SchemaToken  = "fleet.token/v1"
	SchemaTokens = "fleet.tokens/v1"
)

// Scopes that an automation token can have. Some requests always require a logged-in person, whatever the scope
// (R8).
// These are the values of Token.Scopes.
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
	Name      string   `json:"name"`       // the token's name
	Owner     string   `json:"owner"`      // the person who made it
	Scopes    []string `json:"scopes"`     // what the token may do
	CreatedAt Time     `json:"created_at"` // when the token was created
	ExpiresAt Time     `json:"expires_at"` // when the token expires
	LastUsed  *Time    `json:"last_used"`  // when the token was last used; null if never
}

// TokenCreated answers POST /v1/tokens. It is the only document that contains
// the secret.
type TokenCreated struct {
	Token
	Secret string `json:"secret"` // the token itself, which the plane reveals only once
}

// TokenDeleted answers DELETE /v1/tokens/NAME.
type TokenDeleted struct {
	CancelledOrders int `json:"orders,omitempty"` // how many waiting orders were cancelled because they were submitted with the token
}

// Tokens answers GET /v1/tokens.
type Tokens struct {
	Schema string  `json:"schema"`
	Tokens []Token `json:"tokens"` // one entry for each token
}
