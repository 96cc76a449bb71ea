package depot

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"sync"
	"time"

	"fleet.example/fleet/core/secret"
)

// PassLifetime is how long a pass lasts, unless its key leaves the team earlier.
const PassLifetime = 30 * 24 * time.Hour

// PassRequest is the text that a key signs, in wire.NamespacePass, to get a pass.
type PassRequest struct {
	DepotPin string    `json:"pin"` // of the depot
	Team     string    `json:"team"`
	SignedAt time.Time `json:"signed_at"`
}

// Pass is a token that stands for an SSH key at a team's directory and shelf, so that a security key needs no touch for
// each command. It renews itself when the depot asks for that. It is safe for concurrent use.
type Pass struct {
	Team  string      // the team's ID
	Token secret.Text // from an earlier command, or empty
	// Sign signs in wire.NamespacePass, and SaveToken stores a new token. Each is called at most once.
	Sign      func(message []byte) ([]byte, error)
	SaveToken func(secret.Text) error
	// RenewsBeforeUse gets a new pass without waiting for the depot to ask for one, which saves a round trip.
	RenewsBeforeUse bool

	mu               sync.Mutex
	renewalAttempted bool
	renewErr         error // of the renewal
}

// PassTokenScope returns what stands for the name of a slot in a team's pass.
func PassTokenScope(team string) string { return "pass " + team }

// ShelfObjectTokenScope returns the same for the URL of one object. The path is a ShelfID, a slash and the name.
func ShelfObjectTokenScope(path string) string { return "link " + path }

// PassToken is called by the depot. It returns the token of a pass.
func (r SignedReservation) PassToken(team string) secret.Text {
	return r.tokenForScope(PassTokenScope(team))
}

func (p *Pass) authHeader() http.Header {
	p.mu.Lock()
	defer p.mu.Unlock()
	return http.Header{"Authorization": {"Bearer " + p.Token.Reveal()}}
}

// withAuthHeader runs a request with the pass's header, and again with a new pass if the depot wants one. p can be nil.
func (p *Pass) withAuthHeader(ctx context.Context, c *Client, send func(http.Header) error) error {
	if p == nil {
		return send(nil)
	}

	if !p.RenewsBeforeUse {
		if err := send(p.authHeader()); !HasStatus(err, http.StatusUnauthorized) {
			return err
		}
	}

	if err := p.renewOnce(ctx, c); err != nil {
		return err
	}

	return send(p.authHeader())
}

func (p *Pass) renewOnce(ctx context.Context, c *Client) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.renewalAttempted {
		p.renewalAttempted = true
		p.renewErr = p.renew(ctx, c)
	}
	return p.renewErr
}

func (c *Client) signPassRequest(team string, sign func(message []byte) ([]byte, error)) ([]byte, error) {
	text, err := json.Marshal(PassRequest{DepotPin: c.pin, Team: team, SignedAt: time.Now().UTC()})
	if err != nil {
		return nil, err
	}
	signature, err := sign(text)
	if err != nil {
		return nil, err
	}
	return json.Marshal(SignedRequest{SignedText: text, Signature: string(signature)})
}

func (p *Pass) renew(ctx context.Context, c *Client) error {
	body, err := c.signPassRequest(p.Team, p.Sign)
	if err != nil {
		return err
	}

	token, err := c.do(ctx, request{method: http.MethodPost, path: PathDirectories + p.Team + "/pass",
		bodyParts: [][]byte{body}, maxResponseBytes: maxShortResponseBytes})
	if err != nil {
		return err
	}

	if valid, _ := regexp.Match(tokenPattern, token); !valid {
		return errors.New("the depot returned an invalid read pass")
	}

	p.Token = secret.FromString(string(token))
	return p.SaveToken(p.Token)
}

// do is Client.do with the pass. p can be nil.
func (p *Pass) do(ctx context.Context, c *Client, r request) (body []byte, err error) {
	err = p.withAuthHeader(ctx, c, func(header http.Header) (err error) {
		r.header = header
		body, err = c.do(ctx, r)
		return err
	})
	return body, err
}

// HasStatus reports whether the depot has refused a request with this HTTP status.
func HasStatus(err error, status int) bool {
	refusal, refused := errors.AsType[*Refusal](err)
	return refused && refusal.Status == status
}
