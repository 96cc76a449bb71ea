package cli

import (
	"context"
	"fmt"
	"slices"

	"fleet.example/fleet/agentd/authorizedkeys"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
)

// readSignersFromFlags returns the keys from the --signers file, or nil if no file is
// given. A machine that is not admitted yet falls back to --initial-signers. An admitted machine ignores
// --initial-signers, so that rerunning a bundle cannot undo later changes to the signers.
func (e *enrollment) readSignersFromFlags(admitted bool) ([]wire.Signer, error) {
	flag := "signers"
	file := e.opts.signersFile
	if file == "" && !admitted {
		flag = "initial-signers"
		file = e.opts.initialSignersFile
	}

	if file == "" {
		return nil, nil
	}

	b, err := artifact.ReadFileLimited(file, signerfile.MaxTeamText)
	if err != nil {
		return nil, fmt.Errorf("cannot read the signers: %w", err)
	}

	withoutChain, _ := signerfile.CutChainUpdate(b)
	keys, warnings, err := signerfile.ParseStrict(withoutChain)
	if err != nil {
		return nil, fault.Usagef("--%s: %s: %s", flag, file, err)
	}
	if len(keys) == 0 {
		return nil, fault.Usagef("--%s: %s contains no public key", flag, file)
	}

	if list, err := signerfile.ParseTeamList(b); err == nil {
		list.ReplaceOtherChain = true // an enrollment replaces all signers
		e.teamMemberList = &list
	}

	for _, warning := range warnings {
		e.Notef("warning: %s: %s", file, warning)
	}

	return keys, nil
}

// writeSigners stores the keys whose signed statements this machine accepts. If `keys` is nil, the stored keys
// are left unchanged.
func (e *enrollment) writeSigners(ctx context.Context, keys []wire.Signer) error {
	if keys == nil {
		if have, err := signers.List(e.dirs.Data); err == nil && len(have) > 0 {
			e.Notef("this machine keeps its signers (%s); to replace them, use --signers FILE", signerfile.DescribeFingerprints(have))
			return nil
		}
		e.Notef("without --signers FILE, this machine will not accept orders or changes to the plane's URL or root certificate")
		return nil
	}

	if e.teamMemberList == nil {
		return e.replaceSigners(ctx, keys)
	}

	return signers.AcceptTeamList(ctx, e.dirs.Data, *e.teamMemberList, signers.LocalChangeNumber, func(change signers.TeamListChange) error {
		if _, err := syncAuthorizedKeys(e.dirs.Data, authorizedkeys.Path(e.account.Home), change.AuthorizedKeysList()); err != nil {
			e.Notef("warning: %s", err) // the machine can join without it
		}
		// What is left of `keys` is the person who has admitted the machine.
		others := slices.DeleteFunc(slices.Clone(keys), func(key wire.Signer) bool {
			_, sent := signerfile.Find(e.teamMemberList.Signers, key.Fingerprint)
			_, counts := signerfile.Find(change.Signers, key.Fingerprint)
			return sent || counts
		})
		return e.replaceSigners(ctx, slices.Concat(change.Signers, others))
	})
}

func (e *enrollment) replaceSigners(ctx context.Context, keys []wire.Signer) error {
	// The narrowed keys go too, because the signers that are being replaced added them.
	dropped, err := signers.ReplaceAll(e.dirs.Data, keys)
	requestSignerReport(ctx, e.dirs)
	if err == nil && len(dropped) > 0 {
		e.Notef("removed the signers that are not in the new list: %s", signerfile.DescribeFingerprints(dropped))
	}
	return err
}

// addAdmitterKey adds the key of the person who admitted the machine to its first signers. "key" is "" if it is not
// known. A list from --signers stays as it is, and so do the rights of a key that the list has already.
func (e *enrollment) addAdmitterKey(keys []wire.Signer, key string) ([]wire.Signer, error) {
	if key == "" || e.opts.signersFile != "" {
		return keys, nil
	}

	admitters, _, err := signerfile.ParseStrict([]byte(key))
	if err != nil {
		return nil, fmt.Errorf("cannot read the admitting user's key: %w", err)
	}

	for _, admitter := range admitters {
		hasLeft := e.teamMemberList != nil && slices.Contains(e.teamMemberList.RemovedFingerprints, admitter.Fingerprint)
		if _, listed := signerfile.Find(keys, admitter.Fingerprint); !listed && !hasLeft {
			keys = append(keys, admitter)
		}
	}

	return keys, nil
}
