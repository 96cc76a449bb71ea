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

// SignFunc signs a wire.ChangeTextToSign with the person's SSH key and returns the value of wire.HeaderSignature. If
// `touch` is true, the person must sign with a security key and touch it.
type SignFunc func(ctx context.Context, nonce string, c wire.AccessChange, touch bool) (string, error)

// SetAccessChangeSigner sets the function that signs changes to access rights (R8). A client without this function can make
// such changes only for ten minutes after a login.
func (c *Client) SetAccessChangeSigner(f SignFunc) {
	c.accessChangeSigner = &accessChangeSigner{sign: f}
}

// accessChangeSigner serializes signing, so that a person never gets two prompts at once to touch a security key.
type accessChangeSigner struct {
	sign SignFunc

	mu            sync.Mutex
	lastChange    wire.AccessChange
	lastHadTouch  bool
	lastSignature string
	signedAt      time.Time
}

// signatureReuseWindow is how long one signature is reused when several machines are transferred to a new owner. It is
// shorter than the lifetime of the signed nonce.
const signatureReuseWindow = time.Minute

// doSigningIfRequired sends a request that modifies access rights (R8). If the plane demands a signature, the request is
// signed and sent again.
func (c *Client) doSigningIfRequired(ctx context.Context, method, path string, in, out any) error {
	var body []byte
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body, in = b, json.RawMessage(b)
	}

	err := c.do(ctx, method, path, in, out)
	f, ok := errors.AsType[*fault.Error](err)
	needsSignature := ok && (f.Code == wire.CodeSignatureRequired || f.Code == wire.CodeTouchRequired)
	if c.accessChangeSigner == nil || !needsSignature {
		return err
	}

	as := *c
	if as.requestSignature, err = c.signAccessChange(ctx, wire.NewAccessChange(method, path, body), path, f.Code == wire.CodeTouchRequired); err != nil {
		return err
	}

	return as.do(ctx, method, path, in, out)
}

func (c *Client) signAccessChange(ctx context.Context, what wire.AccessChange, path string, touch bool) (string, error) {
	s := c.accessChangeSigner
	s.mu.Lock()
	defer s.mu.Unlock()

	// A signature is reused only for machine transfers: their signed path omits the machine ID, so one signature can
	// cover several machines. For all other changes, the signed path equals the request path.
	touchSuffices := s.lastHadTouch || !touch
	isRecent := time.Since(s.signedAt) < signatureReuseWindow
	continuesChange := what.Path != path && what == s.lastChange
	if continuesChange && touchSuffices && isRecent {
		return s.lastSignature, nil
	}

	at := time.Now()
	ch, err := c.Challenge(ctx)
	if err != nil {
		return "", err
	}

	header, err := s.sign(ctx, ch.Nonce, what, touch)
	if err == nil {
		s.lastChange, s.lastHadTouch, s.lastSignature, s.signedAt = what, touch, header, at
	}

	return header, err
}

// requestSigned is like doSigningIfRequired, but returns the response as a T.
func (c *Client) requestSigned[T any](ctx context.Context, method, path string, in any) (answer T, err error) {
	err = c.doSigningIfRequired(ctx, method, path, in, &answer)
	return answer, err
}
