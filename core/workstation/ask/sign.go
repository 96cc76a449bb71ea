package ask

import (
	"context"
	"strings"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/keyring"
	"fleet.example/fleet/core/workstation/operator"
)

// signWithLoginKey configures the client to sign permission changes with the SSH key that the person logged in with.
func signWithLoginKey(c *command.Call, p *operator.Plane, client *planeclient.Client) {
	if operator.GlobalsOf(c).TokenFile != "" {
		return // an automation token may belong to somebody else, so do not sign with the login key
	}
	client.SignWith(func(_ context.Context, nonce string, change wire.Change, touch bool) (string, error) {
		if touch || strings.HasPrefix(p.PublicKey(), "sk-") {
			c.Notef("touch your security key to sign this change")
		}
		return keyring.SignChange(c, p, nonce, change, touch)
	})
}
