package depot

import (
	"context"
	"encoding/json"
	"net/http"

	"fleet.example/fleet/core/secret"
)

// PathRestore lets a key into a restored depot (POST its line of authorized_keys), and opens that depot for everybody (DELETE).
// The bearer token is the depot's secret in the invitation of the restore. A depot that is up to date ignores both.
const PathRestore = "/v1/restore"

// StatusRestored is the answer of a restored depot to every other key.
const StatusRestored = http.StatusLocked

// RestoreState answers a claim.
type RestoreState struct {
	IsRestoredAndClosed bool `json:"restored"`
	// SavedListsAndKeys has the digests of the lists in the backup, and the fingerprints of their keys.
	SavedListsAndKeys []string `json:"saved,omitempty"`
}

// ClaimRestore makes a public key a signer of a restored depot, until EndRestore.
func (b BuiltIn) ClaimRestore(ctx context.Context, invitation secret.Text, key string) (state RestoreState, err error) {
	text, err := b.doWithInvitation(ctx, invitation, request{method: http.MethodPost, path: PathRestore, bodyParts: [][]byte{[]byte(key)}})
	if err == nil {
		err = json.Unmarshal(text, &state)
	}
	return state, err
}

// EndRestore tells a restored depot that it is up to date.
func (b BuiltIn) EndRestore(ctx context.Context, invitation secret.Text) error {
	_, err := b.doWithInvitation(ctx, invitation, request{method: http.MethodDelete, path: PathRestore})
	return err
}
