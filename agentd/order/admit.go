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

// Admit decrypts and verifies an order. `id` is the order's ID according to the plane. All errors have type
// *NotStarted.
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

// SignedBy returns a verifier for Gate.Signature. The verifier calls signers() for each order to get the
// trusted keys, so removing a key takes effect at once.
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
