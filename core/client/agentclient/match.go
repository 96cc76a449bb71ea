package agentclient

import (
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// VerifyIdentity verifies that the client has reached the intended machine (R5). The agent must run as uid, the account
// that SSH authenticated; a negative uid skips this check. The plane must also have confirmed that the agent's
// credential belongs to `machine`. The SSH connection has already verified the host key.
func VerifyIdentity(id wire.Identity, machine string, uid int) error {
	switch {
	case uid >= 0 && id.UID != uid:
		return fault.New(fault.Refused, "account_mismatch", "the agent runs as uid %d, but SSH logged in as uid %d", id.UID, uid)
	case id.CredentialState == wire.CredentialRevoked:
		return fault.New(fault.Refused, wire.CodeRevoked, "the machine was deleted from the plane").
			WithHint("to admit the machine again, run fleet install HOST")
	case id.ConfirmedRow == nil:
		return fault.New(fault.Refused, "no_row", "the agent has not checked in with the plane yet")
	case id.ConfirmedRow.MachineID != machine:
		return fault.New(fault.Refused, "row_mismatch", "the agent at this SSH destination is machine %s, not %s", id.ConfirmedRow.MachineID, machine).
			WithHint("to set the correct destination, run: fleet host link %s HOST", machine)
	}

	return nil
}
