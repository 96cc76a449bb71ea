package cli

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/wire"
)

// askWhetherDeleted reports whether the plane says that the installed machine was deleted. A running
// agent needs two checks to believe this (R22), and an agent that is down never learns it. One answer
// is enough here, because the credential stays until a person has approved a new one.
func (e *enrolling) askWhetherDeleted(ctx context.Context) bool {
	creds := credential.Open(credential.Dir(e.dirs.Data))
	p, gate := creds.Plane()
	cred, ok := creds.Present()
	if p == nil || !ok {
		return false
	}
	client, err := plane.New(*p, gate, *e.proxy.setting())
	if err != nil {
		return false
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	// A check from a second process would look like a copied disk, so this request only reads.
	_, _, err = client.Material(ctx, cred, wire.MaterialURL, 1)
	var r *plane.Refusal
	return errors.As(err, &r) && r.Code == wire.CodeRevoked && r.Machine == cred.Machine
}
