package cli

import (
	"context"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/protocol/wire"
)

const fetchGateTimeout = 15 * time.Second

// installCredentialAndGate stores a new credential. A join token opens no check-in, so the machine drops it and fetches the gate
// token. That request can be the first use of the credential, which must therefore be on the disk before.
func (e *enrollment) installCredentialAndGate(ctx context.Context, creds *credential.Store, doc *wire.Credential, replace bool) error {
	hadJoinToken := doc.GateToken != nil && wire.IsJoinToken(doc.GateToken.Value)
	if hadJoinToken {
		doc.GateToken = nil
	}

	if _, err := installCredential(creds, e.dirs.Data, doc, replace); err != nil || !hadJoinToken {
		return err
	}

	client, err := plane.New(credential.PlaneConfig(doc.Plane), nil, *e.proxy.effectiveSetting())
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(ctx, fetchGateTimeout)
	defer cancel()

	creds.RefetchGateToken(ctx, client) // after a failure, the agent does the same when the plane has refused its first check-in
	return nil
}
