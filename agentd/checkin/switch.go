package checkin

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/agentd/certificate"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/protocol/wire"
)

// bearerSwitchOffer is a request to switch to a bearer token that arrived in a renewal, while the listener was unreachable (R27).
type bearerSwitchOffer struct {
	renewedKey      *certificate.KeyPair // the key that was renewed
	tokenGeneration int64                // of the token that the renewal presented
	requestedAt     time.Time
}

// switchToBearerIfOffered stages a new token through the main port, and makes the next check-in present it. If that
// check-in is lost, a later renewal brings the request again.
func (l *Loop) switchToBearerIfOffered(ctx context.Context, client PlaneClient) (moved bool, err error) {
	r := l.MutualTLS
	l.mu.Lock()
	offer := r.bearerSwitchOffer
	r.bearerSwitchOffer = nil
	l.mu.Unlock()

	via, ok := client.(Certifier)
	if offer == nil || !ok || l.diskResetsOnReboot() {
		return false, nil
	}

	if moved, err = l.Credentials.RotateAfterCertRenewal(ctx, bearerSwitchRotator{via, offer}, offer.tokenGeneration, offer.requestedAt); moved {
		l.mu.Lock()
		r.switchingToBearer = true
		l.mu.Unlock()
	}

	return moved, err
}

// bearerSwitchRotator is a credential.Rotator that authenticates with the key's signature instead of a connection.
type bearerSwitchRotator struct {
	certifier Certifier
	offer     *bearerSwitchOffer
}

func (r bearerSwitchRotator) RegisterNextSecret(ctx context.Context, cred credential.Credential, req wire.RotateRequest) error {
	csr, err := r.offer.renewedKey.CertificateRequest()
	if err != nil {
		return err
	}

	toBearer := &wire.BearerSwitch{RequestedAt: r.offer.requestedAt, NewGeneration: req.NewGeneration, NewTokenDigest: req.NewSecretDigest}
	if toBearer.Signature, err = r.offer.renewedKey.Sign(toBearer.HashToSign(cred.MachineID)); err != nil {
		return err
	}

	answer, err := r.certifier.RequestCertificate(ctx, cred, wire.CertificateRequest{CSR: csr, BearerSwitch: toBearer})
	if err == nil && answer.BearerSwitchRequestedAt.IsZero() {
		return errors.New("a replica of the plane is too old to switch to a bearer token in a renewal")
	}

	return err
}
