package cli

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// admittedMachineID returns the machine's ID if the machine is admitted at planeURL, and "" otherwise. It fails if the
// machine belongs to another plane or its credential cannot be read, unless `replace` is set.
func admittedMachineID(creds *credential.Store, planeURL string, replace bool) (machine string, err error) {
	st := creds.Status()
	switch {
	case st.MachineID == "" && !replace:
		return "", creds.CheckReadable()
	case st.MachineID == "" || st.Revoked:
		return "", nil
	case st.PlaneURL == planeURL:
		return st.MachineID, nil
	case replace:
		return "", nil
	}

	return "", fault.New(fault.Refused, "credential_lives", "this machine is already admitted as %s at another plane", st.MachineID).
		WithHint("to leave that plane, run the same command with --replace")
}

// isUnknownToPlane reports whether the plane at the stored URL no longer knows this machine. Either the plane has
// deleted the machine, or a new plane with a different root certificate has taken over the URL. The second case
// is an error unless --replace is given. `roots` is the root certificate that the plane has just presented, or
// planeclient.SystemRoots.
//
// isUnknownToPlane asks the plane directly, because the agent may not have noticed the deletion: it may be
// stopped, or still waiting for the second answer that confirms a deletion (R22). One answer is enough here,
// because the old credential is kept until a person approves a new one.
func (e *enrollment) isUnknownToPlane(ctx context.Context, machine, roots string) (bool, error) {
	creds := credential.Open(credential.Dir(e.dirs.Data))
	p, gate := creds.PlaneAndGate()
	cred, ok := creds.CredentialToPresent()
	if p == nil || !ok {
		return false, nil
	}

	client, err := plane.New(*p, gate, *e.proxy.effectiveSetting())
	if err != nil {
		return false, nil
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	// A check-in from a second process would make the plane suspect a cloned machine, so send a read-only
	// request instead.
	_, _, err = client.FetchMaterial(ctx, cred, wire.MaterialURL, 1)
	var r *plane.Refusal
	switch {
	case errors.As(err, &r) && r.Code == wire.CodeRevoked && r.RevokedMachineID == cred.MachineID:
		e.Notef("%s was deleted at the plane, so this machine must be approved again", machine)
		return true, nil
	case err == nil || r != nil: // TLS succeeded with the stored roots, so this is the same plane
		return false, nil
	case roots == planeclient.SystemRoots || planeclient.HasRoot(p.RootsPEM, roots):
		return false, nil
	case e.opts.replaceOtherPlane:
		return true, nil
	}

	return false, fault.New(fault.Refused, "credential_lives",
		"this machine is already admitted as %s at a plane with the same URL but a different root certificate", machine).
		WithHint("if the plane was set up again from scratch, run the same command with --replace")
}
