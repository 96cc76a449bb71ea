package cli

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// admitted returns the machine's ID if the machine is admitted at planeURL, and "" otherwise. It fails if the
// machine belongs to another plane, unless `replace` is set.
func admitted(creds *credential.Store, planeURL string, replace bool) (machine string, err error) {
	st := creds.Status()
	switch {
	case st.Machine == "" || st.Revoked:
		return "", nil
	case st.Plane == planeURL:
		return st.Machine, nil
	case replace:
		return "", nil
	}
	return "", fault.New(fault.Refused, "credential_lives", "this machine is already admitted as %s at another plane", st.Machine).
		WithHint("to leave that plane, run the same command with --replace")
}

// askWhetherDeleted asks the plane whether the installed machine was deleted. The local state may not show a
// deletion yet: a running agent needs two checks to confirm it (R22), and a stopped agent makes none. One
// answer is enough here, because the old credential is kept until a person approves a new one.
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
	// A check from a second process would make the plane suspect a cloned machine, so send a read-only
	// request instead.
	_, _, err = client.Material(ctx, cred, wire.MaterialURL, 1)
	var r *plane.Refusal
	return errors.As(err, &r) && r.Code == wire.CodeRevoked && r.Machine == cred.Machine
}
