package signers

import (
	"context"
	"reflect"
	"slices"

	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
)

// updateLogins passes a list for authorized_keys to update(), with only the keys that are full signers now.
func updateLogins(data string, list signerfile.TeamList, update func(signerfile.TeamList) error) error {
	have, err := List(data)
	if err != nil {
		return err
	}
	list.Signers = slices.DeleteFunc(slices.Clone(list.Signers), func(key wire.Signer) bool { return !hasFullSigner(have, key.Fingerprint) })
	return update(list)
}

// RetryLogins repeats a TeamListDelivery.UpdateAuthorizedKeys that failed when the machine moved to `held`. It does nothing if
// the machine has moved on, because the later change has brought its own list.
func RetryLogins(ctx context.Context, data string, held *teamlist.Membership, list signerfile.TeamList, update func(signerfile.TeamList) error) error {
	unlock, err := lockTeam(ctx, data)
	if err != nil {
		return err
	}
	defer unlock()

	if !reflect.DeepEqual(ReadTeamChain(data), held) {
		return nil
	}
	return updateLogins(data, list, update)
}
