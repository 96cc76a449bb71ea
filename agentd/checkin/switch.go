package checkin

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// switchOffer is a request to switch to a bearer token that arrived in a renewal, while the listener was unreachable (R27).
type switchOffer struct {
	key         *certificate.KeyPair // the key that was renewed
	generation  int64                // of the token that the renewal presented
	requestedAt time.Time
}

// switchByRenewal stages a new token through the main port, and makes the next check-in present it. If that check-in is lost, a later
// renewal brings the request again.
func (l *Loop) switchByRenewal(ctx context.Context, client Plane) (moved bool, err error) {
	r := l.MutualTLS
	l.mu.Lock()
	offer := r.switchOffer
	r.switchOffer = nil
	l.mu.Unlock()

	via, ok := client.(Certifier)
	if offer == nil || !ok || l.diskForgets() {
		return false, nil
	}

	if moved, err = l.Store.AdvanceAfterRenewal(ctx, renewalRotator{via, offer}, offer.generation, offer.requestedAt); moved {
		l.mu.Lock()
		r.switchingToBearer = true
		l.mu.Unlock()
	}

	return moved, err
}

// renewalRotator is a credential.Rotator that authenticates with the key's signature instead of a connection.
type renewalRotator struct {
	via   Certifier
	offer *switchOffer
}

func (r renewalRotator) Rotate(ctx context.Context, cred credential.Credential, req wire.RotateRequest) error {
	csr, err := r.offer.key.CertificateRequest()
	if err != nil {
		return err
	}

	toBearer := &wire.BearerSwitch{RequestedAt: r.offer.requestedAt, Generation: req.Generation, Digest: req.Digest}
	if toBearer.Signature, err = r.offer.key.Sign(toBearer.HashToSign(cred.Machine)); err != nil {
		return err
	}

	answer, err := r.via.Certify(ctx, cred, wire.CertificateRequest{CSR: csr, Switch: toBearer})
	if err == nil && answer.SwitchRequestedAt.IsZero() {
		return errors.New("a replica of the plane is too old to switch to a bearer token in a renewal")
	}

	return err
}
