package depot

import (
	"context"
	"net/http"

	"fleet.example/fleet/core/secret"
)

// PathSigners makes a key a signer (POST its line of authorized_keys, with an invitation's secret as the bearer token).
const PathSigners = "/v1/signers"

// AcceptInvitation makes a public key a signer of the depot. It can be repeated with the same key.
func (b BuiltIn) AcceptInvitation(ctx context.Context, invitation secret.Text, key string) error {
	_, err := b.doWithInvitation(ctx, invitation, request{method: http.MethodPost, path: PathSigners, bodyParts: [][]byte{[]byte(key)}})
	return err
}

func (b BuiltIn) doWithInvitation(ctx context.Context, invitation secret.Text, r request) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, ReserveTimeout)
	defer cancel()
	r.header = http.Header{"Authorization": {"Bearer " + invitation.Reveal()}}
	r.maxResponseBytes = 4 << 20 // it has room for the keys of large teams
	return b.do(ctx, r)
}
