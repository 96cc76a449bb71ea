package planeclient

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Sign signs a wire.ChangeMessage with the person's SSH key and returns the value of wire.HeaderSignature. If
// `touch` is true, the person must sign with a security key and touch it.
type Sign func(ctx context.Context, nonce string, c wire.Change, touch bool) (string, error)

// SignWith sets the function that signs changes to access rights (R8). A client without this function can make
// such changes only for ten minutes after a login.
func (c *Client) SignWith(f Sign) { c.signer = &signer{sign: f} }

// signer serializes signing, so that a person never gets two prompts at once to touch a security key.
type signer struct {
	sign Sign

	mu     sync.Mutex
	of     wire.Change
	touch  bool
	header string
	at     time.Time
}

// reusable is how long one signature is reused when several machines are transferred to a new owner. It is
// shorter than the lifetime of the signed nonce.
const reusable = time.Minute

// change sends a request that modifies access rights (R8). If the plane demands a signature, the request is
// signed and sent again.
func (c *Client) change(ctx context.Context, method, path string, in, out any) error {
	var body []byte
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body, in = b, json.RawMessage(b)
	}

	err := c.do(ctx, method, path, in, out)
	var f *fault.Error
	if c.signer == nil || !errors.As(err, &f) || (f.Code != wire.CodeSignatureRequired && f.Code != wire.CodeTouchRequired) {
		return err
	}

	as := *c
	if as.signed, err = c.signature(ctx, wire.ChangeOf(method, path, body), path, f.Code == wire.CodeTouchRequired); err != nil {
		return err
	}

	return as.do(ctx, method, path, in, out)
}

func (c *Client) signature(ctx context.Context, what wire.Change, path string, touch bool) (string, error) {
	s := c.signer
	s.mu.Lock()
	defer s.mu.Unlock()

	// A signature is reused only for machine transfers: their signed path omits the machine ID, so one signature can
	// cover several machines. For all other changes, the signed path equals the request path.
	touchSuffices := s.touch || !touch
	if what.Path != path && what == s.of && touchSuffices && time.Since(s.at) < reusable {
		return s.header, nil
	}

	at := time.Now()
	ch, err := c.Challenge(ctx)
	if err != nil {
		return "", err
	}

	header, err := s.sign(ctx, ch.Nonce, what, touch)
	if err == nil {
		s.of, s.touch, s.header, s.at = what, touch, header, at
	}

	return header, err
}

// askChange is like change, but returns the response as a T.
func askChange[T any](ctx context.Context, c *Client, method, path string, in any) (answer T, err error) {
	err = c.change(ctx, method, path, in, &answer)
	return answer, err
}
