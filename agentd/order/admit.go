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
	Signature Verifier
}

// Verifier returns a NotStarted error unless a signer of the machine has signed the message in this namespace.
type Verifier func(namespace string, message, signature []byte) error

// Opener decrypts orders.
type Opener interface {
	Open(sealed []byte) (text, signature []byte, err error)
}

// Admit decrypts and verifies an order. `id` is the order's ID according to the plane. All errors have type
// *NotStarted.
func (g *Gate) Admit(id string, sealed []byte) (*wire.Order, error) {
	text, err := g.signedText(sealed)
	if err != nil {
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

// AdmitStop decrypts and verifies a request to end the order `id`. All errors have type *NotStarted.
func (g *Gate) AdmitStop(id string, sealed []byte) (*wire.OrderStop, error) {
	text, err := g.signedText(sealed)
	if err != nil {
		return nil, err
	}
	s, err := wire.ParseOrderStop(text)
	switch {
	case err != nil, s.Order != id:
		return nil, refused(wire.OrderUnreadable)
	case s.Machine != g.Machine() || s.Audience != g.Address.Audience:
		return nil, refused(wire.OrderNotForMachine)
	}
	return s, nil
}

// signedText decrypts a text, and returns it if a signer has signed it, alone or as a member of a batch.
func (g *Gate) signedText(sealed []byte) ([]byte, error) {
	opened, signature, err := g.Key.Open(sealed)
	if err != nil {
		return nil, refused(wire.OrderUnreadable)
	}
	if !order.IsMember(opened) {
		return opened, g.Signature(wire.NamespaceOrder, opened, signature)
	}
	text, message, err := order.ParseMember(opened)
	if err != nil {
		return nil, refused(wire.OrderUnreadable)
	}
	return text, g.Signature(wire.NamespaceBatch, message, signature)
}

// SignedBy returns a verifier for Gate.Signature. The verifier calls signers() for each order to get the
// trusted keys, so removing a key takes effect at once.
func SignedBy(signers func() (artifact.Signers, error)) Verifier {
	return func(namespace string, message, signature []byte) error {
		keys, err := signers()
		if err != nil {
			return waits(wire.OrderSignersUnreadable)
		}
		switch _, err := keys.VerifyIn(namespace, message, signature); {
		case errors.Is(err, artifact.ErrUntrusted):
			return refused(wire.OrderSignerUnknown)
		case err != nil:
			return refused(wire.OrderSignatureInvalid)
		}
		return nil
	}
}
