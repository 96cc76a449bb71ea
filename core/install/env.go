package install

import (
	"context"

	"fleet.example/fleet/core/client/proxy"
	"fleet.example/fleet/core/install/addplugins"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
)

// Plane is the part of the plane's API that an install needs.
type Plane interface {
	Admit(ctx context.Context, r wire.AdmitRequest) (wire.AdmitAnswer, error)
	Machine(ctx context.Context, id string) (wire.Machine, error)
	Delete(ctx context.Context, id string) (wire.DeleteAnswer, error)
}

// EnrollingPlane is the Plane used when the person who installs is not logged in. Its Admit method blocks
// until someone who is logged in approves the machine. Call SetReport first, to set the machine details that
// the approver will see.
type EnrollingPlane interface {
	Plane
	SetReport(r wire.EnrollReport)
}

// Env holds the package's dependencies.
type Env struct {
	steps.Deps

	Plane Plane
	// Whoami asks the plane who is logged in. Only Uninstall needs it.
	Whoami func(ctx context.Context) (wire.Whoami, error)
	// Links and PlaneRootsPEM describe the plane that the person is logged in to.
	Links         LinkStore
	PlaneRootsPEM string
	// LoginPublicKey is the person's login key in authorized_keys format. It may be empty.
	LoginPublicKey string
	// TeamList returns the list of the person's team. It is nil without a team. A machine that an install admits gets these
	// signers.
	TeamList func() (*signerfile.TeamList, error)
	// CheckTeamListFresh returns an error if that list is too old to give to a machine. It can be nil.
	CheckTeamListFresh func(context.Context) error

	ssh.Connector
	// BecomeRootWithPassword calls BecomeRoot with the person's password.
	BecomeRootWithPassword func(ctx context.Context, c *ssh.Conn) error
	// PrintLingerSudoNotice prints a line about a sudo prompt that the user has not asked for. If it is nil, there is no
	// such prompt.
	PrintLingerSudoNotice func(line string)

	ArtifactComposer *addplugins.Composer
	// AllowedPluginLosses has the plugins that Update removes, or may downgrade.
	AllowedPluginLosses artifact.AllowedPluginLosses

	// OpenAgent connects to agentd on a machine.
	OpenAgent OpenAgent

	// AllowDowngrade lets Update replace a newer agent.
	AllowDowngrade bool
	// AcceptLostWork lets Uninstall proceed even if the machine still has workspaces or running sessions.
	AcceptLostWork bool
	// TeamKeys says what an uninstall does with the team's keys in authorized_keys.
	TeamKeys TeamKeysChoice

	// ConfirmPlaneMove prints the given lines, the last of which is a yes/no question, and returns the person's answer.
	// If ConfirmPlaneMove is nil, Options.MoveFromOtherPlane takes effect without confirmation.
	ConfirmPlaneMove func(ctx context.Context, lines ...string) (bool, error)

	// OnUploadProgress is called with the progress of an upload, in bytes.
	OnUploadProgress func(sent, size int64)
}

// Options are the options of one install.
type Options struct {
	Host                string
	SSHFlags            sshconfig.Flags
	MachineName         string
	Labels              map[string]string
	Scope               string // user | system | "" to choose automatically
	ServiceManager      string // a plugin's name, or "auto"
	HostKeyConfirmation ssh.HostKeyOptions
	// Sudo selects root's agent, which is reached from the login through sudo.
	Sudo bool
	// CallerRenamesAndLabels means that the caller will apply MachineName and Labels itself if the machine is already
	// admitted.
	CallerRenamesAndLabels bool
	// InventoryGroupLabels has the label key of each group that the host's inventory defines, and is nil without an inventory.
	// The host belongs to those in Labels.
	InventoryGroupLabels map[string]bool
	// ReplacementSigners lists the public keys that the machine should trust as signers. The list replaces the
	// machine's current signers. If it is empty, defaultSignerList chooses the default.
	ReplacementSigners []wire.Signer
	// AgentListenAddr is an additional loopback address for agentd's API. "off" removes the address, and "" keeps the
	// current setting.
	AgentListenAddr string
	// RelaySetting is "on" or "off", or "" to keep the current setting.
	RelaySetting string
	// Proxy says how the machine reaches the plane.
	Proxy proxy.Choice
	// MoveFromOtherPlane allows moving a machine from another plane to this one.
	MoveFromOtherPlane bool
	// IgnoreMissingAgent lets UninstallHost succeed if the host has no agent. It then skips the step "find".
	IgnoreMissingAgent bool
	// UninstallOnlyID, if set, makes UninstallHost refuse the agent of any other machine.
	UninstallOnlyID string
}

// OpenAgent connects to agentd over an SSH connection.
type OpenAgent func(ctx context.Context, c *ssh.Conn, d agentpath.Dirs) (steps.Agent, error)
