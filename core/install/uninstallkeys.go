package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// StepKeys is the step of an uninstall that finds colleagues' keys in authorized_keys. It exists only if there are some.
const StepKeys = "keys"

// TeamKeysChoice says what an uninstall does with the keys that fleet has written into authorized_keys. No later removal of a
// member reaches keys that stay. The caller's own keys always stay.
type TeamKeysChoice int

const (
	// RemoveKeysIfSafe keeps the keys for another installation in the same home. It refuses the uninstall if the caller would
	// have no key left, because nobody might.
	RemoveKeysIfSafe TeamKeysChoice = iota
	// RemoveKeys removes them even in those cases.
	RemoveKeys
	// KeepKeys only reports them.
	KeepKeys
)

// KeepKeysHint is the remedy if an uninstall cannot remove the team's keys.
const KeepKeysHint = "to uninstall and leave the keys, add --remove-keys=false"

// RemoveTeamKeys removes the team's keys from the account of a deleted machine, as Uninstall would, and changes nothing else. If
// the keys must stay, the step StepKeys is skipped, and says why.
func (e *Env) RemoveTeamKeys(ctx context.Context, l sshlink.Link) (*wire.InstallResult, error) {
	m := e.newLinkedMachine(l)
	var keys *teamKeysRemover
	disconnect, err := m.connect(ctx, func(ctx context.Context, host *installationFinder) (*steps.Installation, error) {
		keys = e.newTeamKeysRemover(host)
		return host.findExisting(ctx, "")
	})
	if err != nil {
		return m.runner.Result, err
	}
	defer disconnect()

	keys.ownDir = m.inst.Dirs.Data
	return m.runner.Result, keys.run(ctx, m.runner, l.UninstallCommand())
}

// teamKeysRemover handles the authorized_keys file of one uninstall.
type teamKeysRemover struct {
	choice   TeamKeysChoice
	ownKeys  []string // fingerprints
	host     *hostshell.PluginHost
	file     string
	dataDirs []string // where the account's installations are, or would be
	ownDir   string   // the data directory that is being removed, or ""
}

func (e *Env) newTeamKeysRemover(finder *installationFinder) *teamKeysRemover {
	dirs := finder.locations.DirsByScope
	r := &teamKeysRemover{choice: e.TeamKeys, host: hostshell.NewPluginHost(finder.conn, finder.facts),
		file:     path.Join(finder.facts.Home, ".ssh/authorized_keys"),
		dataDirs: []string{dirs[agentpath.ScopeSystem].Data, dirs[agentpath.ScopeUser].Data}}
	if e.Links != nil {
		r.ownKeys = e.Links.OwnKeyFingerprints()
	}
	return r
}

// teamKeysPlan is the decision about the current content of the file.
type teamKeysPlan struct {
	people     string // whose keys the team's block has, except the caller's; "" if there is nothing to do
	rest       string // the file without those keys
	sharingDir string // another installation that maintains the block
	obstacle   error  // why the keys cannot be removed
}

// otherInstallationScript prints the first installation other than $1: in system scope ($2), or of any host beside $3.
const otherInstallationScript = `
for dir in "$2" "${3%/*}"/*; do
  if [ -e "$dir/installation" ] && ! [ "$dir" -ef "$1" ]; then echo "$dir"; break; fi
done`

func (r *teamKeysRemover) plan(ctx context.Context) (plan teamKeysPlan, _ error) {
	content, truncated, err := r.host.ReadFile(ctx, r.file, sdk.MaxRead)
	if err != nil && r.choice == RemoveKeys && !errors.Is(err, fs.ErrNotExist) { // otherwise, fleet cannot have written it either
		return plan, err
	}

	rest, names := signerfile.StripTeamAuthorizedKeys(string(content), r.ownKeys)
	plan = teamKeysPlan{people: strings.Join(names, ", "), rest: rest}
	if len(names) == 0 || r.choice == KeepKeys {
		return plan, nil
	}

	if r.choice == RemoveKeysIfSafe {
		script := hostshell.Script{Args: append([]string{r.ownDir}, r.dataDirs...), Body: otherInstallationScript}
		other, err := r.host.RunForOutput(ctx, false, script)
		if plan.sharingDir = strings.TrimSpace(string(other)); err != nil || plan.sharingDir != "" {
			return plan, err
		}
	}

	refusal := func(why, hint string) error {
		return fault.New(fault.Refused, "not_confirmed", "nothing was removed: %s contains the keys of %s, and %s", r.file, plan.people, why).
			WithHint("%s", hint+KeepKeysHint)
	}
	switch {
	case truncated:
		plan.obstacle = refusal("is too long for fleet to edit", "")
	case len(r.ownKeys) == 0:
		plan.obstacle = refusal("fleet does not know which is yours, because you are not logged in", "to remove the others, run fleet login first\n")
	case r.choice == RemoveKeysIfSafe && !containsAnyKey(rest, r.ownKeys):
		plan.obstacle = refusal("removing them could lock everyone out", "to remove them anyway, add --remove-keys\n")
	}
	return plan, nil
}

func containsAnyKey(authorizedKeys string, fingerprints []string) bool {
	for line := range strings.Lines(authorizedKeys) {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err == nil && slices.Contains(fingerprints, ssh.FingerprintSHA256(key)) {
			return true
		}
	}
	return false
}

// check runs before anything is removed, and fails if the user must decide. It reports whether the home is shared.
func (r *teamKeysRemover) check(ctx context.Context) (isShared bool, _ error) {
	plan, err := r.plan(ctx)
	return plan.sharingDir != "", cmp.Or(err, plan.obstacle)
}

// run removes the keys, or says why they stay. "again" is the uninstall at this host.
func (r *teamKeysRemover) run(ctx context.Context, p *steps.StepRunner, again []string) error {
	plan, err := r.plan(ctx)
	if err != nil || plan.people == "" {
		return err
	}

	return p.RunStep(ctx, StepKeys, func(ctx context.Context) (bool, string, error) {
		remaining := r.file + " still contains the keys of " + plan.people
		if plan.sharingDir != "" {
			return true, remaining + ", because the installation in " + plan.sharingDir + " maintains them", nil
		}
		if r.choice == KeepKeys || plan.obstacle != nil {
			return true, remaining + "; to remove them: " + printable.ShellCommand(append(again, "--ignore-missing", "--remove-keys")...), nil
		}

		if err := r.write(ctx, plan.rest); err != nil {
			return false, "", steps.AddHint(fmt.Errorf("cannot remove the keys of %s: %w", plan.people, err), KeepKeysHint)
		}
		return false, "removed the keys of " + plan.people + " from " + r.file, nil
	})
}

// write replaces the file that the path leads to, so that a symbolic link stays one.
func (r *teamKeysRemover) write(ctx context.Context, content string) error {
	target, err := r.host.RunForOutput(ctx, false, hostshell.Script{Args: []string{r.file}, Body: `if [ -L "$1" ]; then readlink -f "$1"; fi`})
	if err != nil {
		return err
	}

	file := cmp.Or(strings.TrimSuffix(string(target), "\n"), r.file)
	_, err = r.host.WriteFile(ctx, file, []byte(cmp.Or(content, "\n")), 0o600, false)
	return err
}
