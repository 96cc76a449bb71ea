package agentclient

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/wire"
)

// Match performs the three-way match (R5). It checks that the agent runs as the account that SSH
// authenticated, and that the plane confirmed the agent's credential for the machine that the person
// selected. The third fact, the host key, was compared with its pin when the SSH connection was opened. uid
// is the authenticated account; if it is negative, the account is not checked.
func Match(id wire.Identity, machine string, uid int) error {
	switch {
	case uid >= 0 && id.UID != uid:
		return fault.New(fault.Refused, "account_mismatch", "the agent runs as uid %d, but SSH logged in as uid %d", id.UID, uid)
	case id.Credential == wire.CredentialRevoked:
		return fault.New(fault.Refused, wire.CodeRevoked, "the machine was deleted from the plane").WithHint("to admit the machine again, run fleet install")
	case id.Row == nil:
		return fault.New(fault.Refused, "no_row", "the plane has not confirmed this agent yet")
	case id.Row.Machine != machine:
		return fault.New(fault.Refused, "row_mismatch", "the agent at this SSH destination is machine %s, not %s", id.Row.Machine, machine).
			WithHint("to set the right destination, run: fleet host link %s HOST", machine)
	}
	return nil
}
