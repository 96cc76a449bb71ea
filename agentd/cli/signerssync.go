package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/authorizedkeys"
	"fleet.example/fleet/agentd/reserve"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/teamlist"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type signersSyncOptions struct {
	removeUnlisted bool
	requestTimeMS  int64
}

func signersSyncCommand() *command.Command {
	opts := new(signersSyncOptions)
	return &command.Command{
		Name:    "sync",
		Summary: "apply a member list from standard input, as fleet team sync does",
		Hidden:  true,
		Flags: command.Flags{
			command.Bool(&opts.removeUnlisted, "exact", "also remove signers that are not in the member list"),
			requestTimeFlag(&opts.requestTimeMS),
		},
		Run: opts.run,
	}
}

func (opts *signersSyncOptions) run(ctx context.Context, c *command.Call) error {
	d, account, err := findDirs(ctx, c)
	if err != nil {
		return err
	}

	text, err := io.ReadAll(io.LimitReader(c.InterruptibleStdin(), signerfile.MaxTeamText+1))
	if err != nil {
		return fmt.Errorf("cannot read the member list: %w", err)
	}

	list, err := signerfile.ParseTeamList(text)
	if err != nil {
		return fmt.Errorf("cannot read the member list: %w", err)
	}
	defer trackSignerChanges(ctx, c, d)()

	number := cmp.Or(signers.ChangeNumber(opts.requestTimeMS), signers.LocalChangeNumber)
	err = signers.AcceptTeamList(ctx, d.Data, list, number, func(change signers.TeamListChange) error {
		added, removed, err := signers.SyncWithTeamList(d.Data, change.TeamList, opts.removeUnlisted, number)
		printSignerChanges(c, "added", signersValidFor(agent.OrderAudience(d.Data), added))
		printSignerChanges(c, "removed", signersValidFor(agent.OrderAudience(d.Data), removed))
		changed, loginsErr := syncAuthorizedKeys(d.Data, authorizedkeys.Path(account.Home), change.AuthorizedKeysList())
		if changed {
			c.Stdout.Printf("updated authorized_keys\n")
		}
		return errors.Join(err, loginsErr)
	})
	if errors.Is(err, signerfile.ErrOlderList) {
		return fault.New(fault.Refused, "team_list_older", "%w", err).
			WithHint("update your copy of the team directory; if the removal was lost in a merge, repeat it with fleet team rm")
	}
	if teamlist.IsOtherTeamOrFork(err) {
		return fault.New(fault.Refused, "team_list_foreign", "%w", err).
			WithHint("update your copy of the team directory, and resolve any fork with fleet team merge; to replace the machine's team, run: fleet team sync --take-over")
	}

	if err != nil {
		return err
	}
	return errIfRemovalTemporary(ctx, d)
}

// signersValidFor leaves out the keys that are limited to other machines than the one with this audience and key, which can
// be unknown.
func signersValidFor(address string, keys []wire.Signer) []wire.Signer {
	return slices.DeleteFunc(keys, func(key wire.Signer) bool { return address != "" && !key.IsValidOnMachine(address) })
}

func printSignerChanges(c *command.Call, verb string, keys []wire.Signer) {
	for _, s := range keys {
		name := cmp.Or(s.Comment, s.Fingerprint)
		if s.Kind() != wire.SignerFull {
			name += " (" + string(s.Kind()) + ")"
		}
		c.Stdout.Printf("%s %s\n", verb, name)
	}
}

// syncAuthorizedKeys fails if a former key can still log in.
func syncAuthorizedKeys(data, path string, list signerfile.TeamList) (changed bool, err error) {
	var result authorizedkeys.SyncResult
	err = reserve.RetryFreeingSlots(data, func() (err error) {
		result, err = authorizedkeys.SyncTeamBlock(path, authorizedkeys.SuppressBlockIfSudo(data, list))
		return err
	})
	if err == nil && len(result.RemainingFormerKeys) > 0 {
		hint := "remove the key from that file, or let fleet do it: fleet team sync --authorized-keys"
		if authorizedkeys.IsReachedViaSudo(data) {
			hint = "remove the key from that file yourself; fleet does not edit it on a machine installed with --sudo"
		}
		err = fault.New(fault.Refused, "former_key_logs_in",
			"the signers now match the team, but %s still allows a removed key to log in: %s", path, strings.Join(result.RemainingFormerKeys, ", ")).
			WithHint("%s", hint)
	}
	return result.Changed, err
}

func printMemberListChain(_ context.Context, c *command.Call, d agentpath.Dirs) error {
	inForce := signers.ReadTeamChain(d.Data)
	if inForce == nil {
		return fault.New(fault.NotFound, wire.CodeNotFound, "this machine has no member list history")
	}
	for line := range strings.Lines(string(inForce.InitialUpdate().Format())) {
		if _, err := c.Stdout.Println(strings.TrimSpace(line)); err != nil {
			return err
		}
	}
	return nil
}

// printMemberListPin prints nothing if the machine has no chain.
func printMemberListPin(_ context.Context, c *command.Call, d agentpath.Dirs) (err error) {
	if inForce := signers.ReadTeamChain(d.Data); inForce != nil {
		_, err = c.Stdout.Println(string(inForce.CurrentList.Digest))
	}
	return err
}
