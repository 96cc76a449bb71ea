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
	ctx, cancel := context.WithTimeout(ctx, ReserveWithin)
	defer cancel()
	header := http.Header{"Authorization": {"Bearer " + invitation.Reveal()}}
	_, err := b.do(ctx, request{method: http.MethodPost, path: PathSigners, header: header, body: [][]byte{[]byte(key)}, limit: maxText})
	return err
}
