package order

import (
	"errors"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/order"
	"fleet.example/fleet/core/wire"
)

// Gate checks that an encrypted order is meant for this machine and signed by one of its signers.
type Gate struct {
	Machine   func() string // the machine ID
	Address   order.Address // this machine's address, which an order must match
	Key       Opener
	Signature func(text, signature []byte) error // returns a NotStarted error if the signature is not accepted
}

// Opener decrypts orders.
type Opener interface {
	Open(sealed []byte) (text, signature []byte, err error)
}

// Admit decrypts and verifies an order. `id` is the ID under which the plane sent it. Its errors are NotStarted
// errors.
func (g *Gate) Admit(id string, sealed []byte) (*wire.Order, error) {
	text, signature, err := g.Key.Open(sealed)
	if err != nil {
		return nil, refused(wire.OrderUnreadable)
	}
	if err := g.Signature(text, signature); err != nil {
		return nil, err
	}
	o, err := wire.ParseOrder(text)
	switch {
	case err != nil, o.ID != id:
		return nil, refused(wire.OrderUnreadable)
	case o.Machine != g.Machine() || o.Audience != g.Address.Audience:
		return nil, refused(wire.OrderNotForMachine)
	case o.Recipient != g.Address.Recipient:
		return nil, refused(wire.OrderJournalLost)
	}
	return o, nil
}

// SignedBy returns a function for Gate.Signature that accepts only signatures by the keys that signers()
// returns. It calls signers() again for each order, so that a removed key is no longer accepted.
func SignedBy(signers func() (artifact.Signers, error)) func(text, signature []byte) error {
	return func(text, signature []byte) error {
		keys, err := signers()
		if err != nil {
			return waits(wire.OrderSignersUnreadable)
		}
		switch _, err := keys.VerifyIn(wire.NamespaceOrder, text, signature); {
		case errors.Is(err, artifact.ErrUntrusted):
			return refused(wire.OrderSignerUnknown)
		case err != nil:
			return refused(wire.OrderSignatureInvalid)
		}
		return nil
	}
}
