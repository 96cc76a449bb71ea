package compat

import (
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// RequireLimitsArg is an argument of `agentd signers add` that changes nothing, but is a usage error for an agent
// that knows no limited keys.
//
// It serves the agent of 1edeeb83, which would call their lines malformed.
const RequireLimitsArg = "--number=0"

// RequireReleasesArg does the same for an agent that knows neither --allow-files nor --allow-release. Such an agent
// would accept the key without these rights.
//
// It serves the agent of 93ec24a9.
const RequireReleasesArg = "--allow-files=false"

// SyncPreTeamAgent gives an agent as much of a team's list as it can take. add() gets the full signers as the input of
// `agentd signers add`, and remove() gets the fingerprints of the former keys. `whole` is false if the list asks for more.
//
// It serves the agent of 1edeeb83.
func SyncPreTeamAgent(list signerfile.TeamList, add func(keys []byte) error, remove func(fingerprints []string) error) (whole bool, err error) {
	full := signerfile.OfKind(list.Signers, wire.SignerFull)
	if err := add(signerfile.FormatWithoutLimits(full)); err != nil {
		return false, err
	}
	if len(list.RemovedFingerprints) > 0 {
		if err := remove(list.RemovedFingerprints); err != nil {
			return false, err
		}
	}
	return !list.SyncAuthorizedKeys && len(full) == len(list.Signers), nil
}

// FirstNotOrdersOnly returns the fingerprint of the first of these keys that is not orders-only among the machine's signers, or "".
//
// It serves the agent of 1edeeb83, which accepts --orders-only, but leaves a full signer as it is.
func FirstNotOrdersOnly(keys, have []wire.Signer) string {
	for _, key := range keys {
		if got, _ := signerfile.Find(have, key.Fingerprint); !got.OrdersOnly {
			return key.Fingerprint
		}
	}
	return ""
}
