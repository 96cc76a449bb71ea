package order

import (
	"errors"

	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// Gate checks that an encrypted order is meant for this machine and signed by one of its signers.
type Gate struct {
	MachineID   func() string           // the machine ID
	AudienceKey orderformat.AudienceKey // this machine's audience and key, which an order must match
	Decrypter   Opener
	Verify      Verifier
	// OneTimeKey returns the public and the private part of the admission's one-time key, or a nil key. It can be nil.
	OneTimeKey func() (orderformat.AudienceKey, Opener)
	// ApplyMemberLists applies the team's lists that have come with an order, before its signer is judged (R49). Its error has type
	// *NotStartedError. It may be nil.
	ApplyMemberLists func(text []byte, byFullSigner func() bool) error
}

// Verifier returns the signer of the machine that has signed the message in this namespace, or a NotStartedError.
type Verifier func(namespace string, message, signature []byte) (wire.Signer, error)

// Opener decrypts orders.
type Opener interface {
	DecryptSignedText(sealed []byte) (text, signature []byte, err error)
	Decrypt(sealed []byte) ([]byte, error)
}

// Provenance is what the machine knows of an admitted order besides its text.
type Provenance struct {
	wire.Signer
	Ticket orderformat.ResultTicket
}

// OpenAndVerify decrypts and verifies an order, and applies the limits of its signer, except for the time limit. `id` is the
// order's ID according to the plane. All errors have type *NotStartedError.
func (g *Gate) OpenAndVerify(id string, sealed []byte) (*wire.Order, Provenance, error) {
	audience := g.AudienceKey.Audience // a one-time key has another one
	g = g.withMatchingDecryptionKey(sealed)
	text, opened, by, err := g.decryptAndVerify(sealed)
	if err != nil {
		return nil, Provenance{}, err
	}

	o, err := wire.ParseOrder(text)
	switch {
	case err != nil, o.ID != id:
		return nil, Provenance{}, refusedError(wire.OrderUnreadable)
	case o.Machine != g.MachineID() || o.Audience != g.AudienceKey.Audience:
		return nil, Provenance{}, refusedError(wire.OrderNotForMachine)
	case o.Recipient != g.AudienceKey.EncryptionKey:
		return nil, Provenance{}, refusedError(wire.OrderJournalLost)
	case !by.IsValidOnMachine(audience):
		return nil, Provenance{}, refusedError(wire.OrderNotAllowed)
	}

	ticket, err := g.AudienceKey.ResultTicket(o, opened) // before applySignerLimits changes the order
	if err != nil {
		return nil, Provenance{}, refusedError(wire.OrderUnreadable)
	}

	if _, message, err := orderformat.ParseLeaf(opened); err == nil {
		ticket.EvidenceDigest = orderformat.EvidenceDigest(message, by.Fingerprint, o)
	}
	if err := applySignerLimits(o, by); err != nil {
		return nil, Provenance{}, err
	}

	return o, Provenance{by, ticket}, nil
}

// OpenAndVerifyStop decrypts and verifies a request to end the order `id`. All errors have type *NotStartedError.
func (g *Gate) OpenAndVerifyStop(id string, sealed []byte) (*wire.OrderStop, wire.Signer, error) {
	g = g.withMatchingDecryptionKey(sealed)
	text, _, by, err := g.decryptAndVerify(sealed)
	if err != nil {
		return nil, by, err
	}

	s, err := wire.ParseOrderStop(text)
	switch {
	case err != nil, s.OrderID != id:
		return nil, by, refusedError(wire.OrderUnreadable)
	case s.Machine != g.MachineID() || s.Audience != g.AudienceKey.Audience:
		return nil, by, refusedError(wire.OrderNotForMachine)
	}

	return s, by, nil
}

// DecryptPerMachineFile decrypts a wire.PerMachineFile. It can be sealed for the one-time key although its order is not.
func (g *Gate) DecryptPerMachineFile(sealed []byte) ([]byte, error) {
	archive, err := g.Decrypter.Decrypt(sealed)
	if err == nil || g.OneTimeKey == nil {
		return archive, err
	}
	if _, key := g.OneTimeKey(); key != nil {
		return key.Decrypt(sealed)
	}
	return nil, err
}

// withMatchingDecryptionKey returns the gate of the one-time key if a text is encrypted for that key, and otherwise g.
func (g *Gate) withMatchingDecryptionKey(sealed []byte) *Gate {
	if g.OneTimeKey == nil {
		return g
	}

	other := *g
	other.AudienceKey, other.Decrypter = g.OneTimeKey()
	if other.Decrypter == nil {
		return g
	}

	if _, _, err := other.Decrypter.DecryptSignedText(sealed); err != nil {
		return g
	}

	return &other
}

// decryptAndVerify decrypts a text, and returns it if a signer has signed it, alone or as a leaf of a batch's hash tree.
func (g *Gate) decryptAndVerify(sealed []byte) (text, opened []byte, by wire.Signer, err error) {
	opened, signature, err := g.Decrypter.DecryptSignedText(sealed)
	if err != nil {
		return nil, nil, by, refusedError(wire.OrderUnreadable)
	}

	text, message, namespace := opened, opened, wire.NamespaceOrder
	if orderformat.IsLeaf(opened) {
		namespace = wire.NamespaceBatch
		if text, message, err = orderformat.ParseLeaf(opened); err != nil {
			return nil, nil, by, refusedError(wire.OrderUnreadable)
		}
	}

	byFullSigner := func() bool {
		by, err := g.Verify(namespace, message, signature)
		return err == nil && by.Kind() == wire.SignerFull
	}

	if g.ApplyMemberLists != nil {
		if err := g.ApplyMemberLists(signature, byFullSigner); err != nil {
			return nil, nil, by, err
		}
	}

	by, err = g.Verify(namespace, message, signature)
	return text, opened, by, err
}

// NewVerifier returns a verifier for Gate.Verify. The verifier calls signers() for each order to get the
// trusted keys, so removing a key takes effect at once. If signers() returns keys with its error, these count.
func NewVerifier(signers func() ([]wire.Signer, error)) Verifier {
	return func(namespace string, message, signature []byte) (wire.Signer, error) {
		all, unreadable := signers()
		keys, err := signerfile.ParsePublicKeys(all)
		if err != nil {
			return wire.Signer{}, waitingError(wire.OrderSignersUnreadable)
		}

		fingerprint, err := artifact.Signers(keys).VerifyInNamespace(namespace, message, signature)
		by, found := signerfile.Find(all, fingerprint)
		isVerified := err == nil && found
		switch {
		case unreadable != nil && !isVerified:
			return wire.Signer{}, waitingError(wire.OrderSignersUnreadable)
		case errors.Is(err, artifact.ErrUntrusted):
			return wire.Signer{}, refusedError(wire.OrderSignerUnknown)
		case err != nil, !found:
			return wire.Signer{}, refusedError(wire.OrderSignatureInvalid)
		}

		return by, nil
	}
}
