package steps

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/sdk"
)

// serviceConfig is one way to register a service: a plugin, and the files that it renders.
type serviceConfig struct {
	PluginVersionID string             `json:"Version"` // the version that has the plugin
	Spec            sdk.Spec           `json:"Spec"`
	Record          wire.ServiceRecord `json:"Record"`
	Files           []sdk.File         `json:"Files"`
	// DisabledAtBoot means that the service must not start at boot.
	DisabledAtBoot bool `json:"Disabled,omitempty"`
}

// serviceChange is one run of the service step.
type serviceChange struct {
	inst                   *Installation
	req                    ServiceRequest
	launchPlugin           func(ctx context.Context, version, name string) (osservice.ManagerPlugin, error)
	possibleWriterVersions []string // the versions that may have written the old files; the last one is req.VersionID
	onWorkstation          bool     // the step runs on the workstation, and must not trust the data directory
	uneditedHashes         []servicestate.FileHash
	savedConfigs           []savedServiceConfig // only if the step runs on the workstation

	// Set by render.
	priorState           servicestate.State
	nextConfig           serviceConfig
	renderedHashes       []servicestate.FileHash // the files of next without any edits, so that those still count as edits
	restartKeepsSessions bool

	// Set by compareFiles.
	oldConfig         serviceConfig
	oldRenderedFiles  []sdk.File // what the old plugin renders, if that is known
	isMinorDifference bool       // the files differ, but not significantly
	editedPaths       []string   // files that differ between the versions, and that an administrator changed
	hasOtherHostsFile bool       // one of them belongs to another installation in a shared home
	missingFiles      []sdk.File // old files that are not on the disk
	filesDiffer       bool
}

func (inst *Installation) isNonRootSystemScope() bool {
	return inst.Scope == agentpath.ScopeSystem && inst.Facts.UID != 0
}

// pluginUnavailable reports whether err means that a plugin is absent or cannot be run here, as opposed to being faulty.
func pluginUnavailable(err error) bool {
	return slices.Contains([]string{plugin.CodeMissing, plugin.CodeNotTaken, plugin.CodeNotStarted}, fault.CodeOf(err))
}

func (c *serviceChange) switchesManager() bool {
	return c.req.SwitchToManager != "" && c.req.SwitchToManager != c.inst.ServiceRecord.Manager
}

// launchServicePlugin starts the plugin of a config. The caller must close the service's Manager.
func (c *serviceChange) launchServicePlugin(ctx context.Context, l serviceConfig) (*osservice.Service, error) {
	m, err := c.launchPlugin(ctx, l.PluginVersionID, l.Record.Manager)
	if err != nil {
		return nil, err
	}
	s := c.inst.serviceFor(m)
	s.Spec = l.Spec
	return s, nil
}

// recordedConfig returns the registered service's config for the plugin of a version, without its files.
func (c *serviceChange) recordedConfig(version string) serviceConfig {
	spec := c.inst.serviceSpec()
	spec.Details = c.priorState.DetectionDetails
	return serviceConfig{PluginVersionID: version, Spec: spec, Record: *c.inst.ServiceRecord}
}

// renderNextConfig computes the new config.
func (c *serviceChange) renderNextConfig(ctx context.Context) (err error) {
	if c.priorState, err = osservice.ReadState(ctx, c.inst.RemoteShell, c.inst.Dirs.Data); err != nil {
		return err
	}

	c.nextConfig = c.recordedConfig(c.req.VersionID)
	c.nextConfig.Record.Manager = cmp.Or(c.req.SwitchToManager, c.nextConfig.Record.Manager)
	s, err := c.launchServicePlugin(ctx, c.nextConfig)
	if err != nil {
		return err
	}
	defer c.inst.deps.CloseManager(s.Manager)

	found, err := s.Manager.Detect(ctx, s.Host)
	if err != nil {
		return err
	}

	if why := osservice.UnusableReason(found, c.inst.Scope); why != "" {
		if c.switchesManager() {
			return osservice.NoManagerError(c.inst.Scope, []string{c.req.SwitchToManager + ": " + why}, UserScopeHint)
		}
		// Detect can fail to see the running service manager, for example without sudo. Keep what the install found.
		found = sdk.Detection{SparesSessions: true, LatchAware: !c.inst.ServiceRecord.StayIdleWhenStopped, Details: c.priorState.DetectionDetails}
	}

	// Sessions have their sockets in the runtime directory, so it stays, and /run/user needs lingering with any manager.
	needsLinger := slices.Contains(c.inst.ServiceRecord.PersistenceNeeds, sdk.NeedLinger)
	keepsLinger := !c.switchesManager() || strings.HasPrefix(s.Spec.RuntimeDir, "/run/user/")
	if needsLinger && keepsLinger {
		found.Linger = true
	}
	s.Spec.Details = found.Details
	rendered, err := s.Render(ctx)
	c.nextConfig = serviceConfig{PluginVersionID: c.req.VersionID, Spec: s.Spec,
		Record: osservice.NewRecord(s.Spec, s.Manager.Description(), found, rendered), Files: rendered.Files}
	c.renderedHashes = osservice.FileHashes(rendered.Files)
	c.restartKeepsSessions = found.SparesSessions
	return err
}

// findOldConfig returns the config of the plugin that wrote the old files. If that one is gone, it prefers the new plugin, because
// any other may have been left for being broken.
// It adds what each plugin renders to c.uneditedHashes, because released installs recorded no hashes.
func (c *serviceChange) findOldConfig(ctx context.Context) (serviceConfig, error) {
	var best *serviceConfig
	var failure error
	for _, version := range c.possibleWriterVersions {
		l := c.recordedConfig(version)
		s, err := c.launchServicePlugin(ctx, l)
		if err != nil {
			failure = err
			continue
		}

		rendered, err := s.Render(ctx)
		differ, _ := s.FilesDiffer(ctx)
		c.inst.deps.CloseManager(s.Manager)
		if err != nil {
			failure = err
			continue
		}

		l.Files = rendered.Files
		c.uneditedHashes = append(c.uneditedHashes, osservice.FileHashes(l.Files)...)
		wroteFiles := !differ || slices.Equal(osservice.FileHashes(l.Files), c.priorState.WrittenFiles)
		knowsNoOldFiles := c.oldRenderedFiles == nil && len(c.priorState.WrittenFiles) == 0
		if wroteFiles || knowsNoOldFiles {
			c.oldRenderedFiles = l.Files
		}
		if wroteFiles {
			return l, nil
		}

		best = &l
	}

	if best == nil {
		return serviceConfig{}, failure
	}

	return *best, nil
}

// compareFiles finds out whether the files differ. If so, it sets the old config to what is on the disk.
func (c *serviceChange) compareFiles(ctx context.Context) (err error) {
	onDisk := map[string][]byte{}
	read := func(files []sdk.File) error {
		for _, f := range files {
			if onDisk[f.Path], err = osservice.ReadServiceFile(ctx, c.inst.RemoteShell, f); errors.Is(err, sdk.ErrDenied) {
				onDisk[f.Path] = c.presumedContent(f)
			} else if err != nil {
				return err
			}
		}
		return nil
	}

	if err := read(c.nextConfig.Files); err != nil {
		return err
	}

	dropsFile := slices.ContainsFunc(c.priorState.WrittenFiles, func(w servicestate.FileHash) bool { return !hasPath(c.nextConfig.Files, w.Path) })
	movesService := c.switchesManager() || c.nextConfig.Record.Unit != c.inst.ServiceRecord.Unit || c.detectionDetailsChanged()
	mustRestart := c.priorState.FilesUnproven || movesService || dropsFile

	isStale := func(f sdk.File) bool { return !bytes.Equal(onDisk[f.Path], f.Content) }
	if !mustRestart && !slices.ContainsFunc(c.nextConfig.Files, isStale) {
		return nil
	}

	if c.oldConfig, err = c.findOldConfig(ctx); err != nil {
		return err
	}
	if err := read(c.oldConfig.Files); err != nil {
		return err
	}

	history := fileHistory{lastWritten: c.priorState.WrittenFiles, uneditedHashes: c.uneditedHashes, oldRendered: c.oldRenderedFiles,
		home: c.inst.Facts.Home}
	plan := planFiles(c.oldConfig.Files, c.nextConfig.Files, onDisk, history, c.req.OverwriteEdits)
	c.oldConfig.Files = plan.oldFiles
	c.nextConfig.Files = plan.nextFiles
	c.editedPaths = plan.editedPaths
	c.hasOtherHostsFile = slices.ContainsFunc(c.editedPaths, func(path string) bool {
		return osservice.StartsOtherInstallation(onDisk[path], c.inst.Dirs.Data)
	})
	c.missingFiles = slices.DeleteFunc(slices.Clone(plan.oldFiles), func(f sdk.File) bool { return len(onDisk[f.Path]) > 0 })
	c.filesDiffer = mustRestart || plan.differs
	c.isMinorDifference = !mustRestart && !plan.isSignificant
	return nil
}

// detectionDetailsChanged reports whether Detect now finds something else, such as another service directory.
func (c *serviceChange) detectionDetailsChanged() bool {
	return len(c.priorState.DetectionDetails) > 0 && !maps.Equal(c.priorState.DetectionDetails, c.nextConfig.Spec.Details)
}

// presumedContent stands in for a file that only root can read.
func (c *serviceChange) presumedContent(f sdk.File) []byte {
	if c.priorState.IsEdited(f.Path, f.Content) { // fleet wrote something else
		return nil
	}
	return f.Content
}

func hasPath(files []sdk.File, path string) bool {
	return slices.ContainsFunc(files, func(f sdk.File) bool { return f.Path == path })
}

// filePlan is the result of planFiles.
type filePlan struct {
	oldFiles, nextFiles []sdk.File // an edited file that the new version does not change has no Content in either
	editedPaths         []string   // the edited files that the change would overwrite or remove
	differs             bool
	isSignificant       bool // a file differs significantly
}

// fileHistory is what is known about the origin of the files on the disk.
type fileHistory struct {
	lastWritten    []servicestate.FileHash // what fleet last wrote
	uneditedHashes []servicestate.FileHash // what else it may have written
	oldRendered    []sdk.File              // what the old plugin renders
	home           string                  // the account's home directory
}

// matchesEditBase reports whether f is, in its significant content, the file that an administrator's edit started from.
func (h fileHistory) matchesEditBase(f sdk.File) bool {
	isSame := func(b sdk.File) bool {
		return b.Path == f.Path && h.significantContent(b.Content) == h.significantContent(f.Content)
	}
	return slices.Contains(h.lastWritten, servicestate.HashFile(f.Path, f.Content)) || slices.ContainsFunc(h.oldRendered, isSame)
}

// significantContent returns a service file without fleet's header and the task limit, and with systemd's %h expanded. The agent
// works either way, so a machine that cannot get a change to them does not warn.
func (h fileHistory) significantContent(content []byte) string {
	var b strings.Builder
	for line := range strings.Lines(string(content)) {
		if !strings.HasPrefix(line, "# Written by fleet.") && !strings.HasPrefix(line, "TasksMax=") {
			b.WriteString(strings.ReplaceAll(line, "%h/", h.home+"/"))
		}
	}
	return b.String()
}

// planFiles decides what happens to each file. A file that is missing or empty was not edited. With `overwrite`, an
// edited file is replaced even if the version does not change it.
func planFiles(old, next []sdk.File, onDisk map[string][]byte, h fileHistory, overwrite bool) (p filePlan) {
	isEdited := func(path string) bool {
		have := servicestate.HashFile(path, onDisk[path])
		return len(onDisk[path]) > 0 && !slices.Contains(h.lastWritten, have) && !slices.Contains(h.uneditedHashes, have)
	}

	untouched := map[string]bool{}
	for _, f := range next {
		switch {
		case bytes.Equal(onDisk[f.Path], f.Content):
		case f.Content == nil: // root's copy omits an edited file that its change left alone
			untouched[f.Path] = true
		case !isEdited(f.Path):
			p.differs = true
			p.isSignificant = p.isSignificant || h.significantContent(onDisk[f.Path]) != h.significantContent(f.Content)
		case h.matchesEditBase(f) && !overwrite:
			untouched[f.Path] = true
			f.Content = nil
		default:
			p.differs = true
			p.isSignificant = true
			p.editedPaths = append(p.editedPaths, f.Path)
		}

		p.nextFiles = append(p.nextFiles, f)
	}

	for _, f := range old {
		if !hasPath(next, f.Path) {
			p.differs = true
			p.isSignificant = true
			if isEdited(f.Path) {
				p.editedPaths = append(p.editedPaths, f.Path)
			}
		}

		if untouched[f.Path] {
			f.Content = nil
		} else if len(onDisk[f.Path]) > 0 {
			f.Content = onDisk[f.Path]
		}
		p.oldFiles = append(p.oldFiles, f)
	}

	return p
}

// outdatedWarning returns the warning for a machine that keeps its old files.
func outdatedWarning(why, remedy string) *wire.Blocker {
	return &wire.Blocker{
		Code:     wire.CodeServiceOutdated,
		Severity: wire.SeverityWarn,
		Detail:   "the service still uses its old files, because " + why,
		Remedy:   remedy,
	}
}

// Remedies for wire.CodeServiceOutdated.
const (
	updateOverSSH   = "to apply the new ones, run over SSH: fleet update MACHINE; or create a bundle with fleet artifact bundle, and run it on the machine"
	updateWithSudo  = "to apply the new ones, let %s use sudo without a password, install this version of the plugin on your workstation, and run over SSH: fleet update MACHINE"
	overwriteEdits  = "to back up the edits and try the new ones, run: fleet update MACHINE --overwrite-service-files --or-order"
	updateWhenFixed = "read the cause with fleet logs MACHINE, then run fleet update MACHINE with a version that works"
)

// refusalReason returns the reason why the files must not be changed, or nil.
func (c *serviceChange) refusalReason(sessions int) *wire.Blocker {
	needsRoot := slices.ContainsFunc(c.nextConfig.Files, func(f sdk.File) bool { return f.Owner == "root" && c.inst.Facts.UID != 0 })
	switch {
	case !c.onWorkstation && (needsRoot || c.inst.isNonRootSystemScope()):
		return outdatedWarning("only root can change them", fmt.Sprintf(updateWithSudo, c.inst.Facts.User))
	case c.onWorkstation && !c.switchesManager() && c.oldConfig.Record.Unit != c.nextConfig.Record.Unit: // only the old plugin can stop the old service
		return outdatedWarning("the plugin renames a system service", "to apply the new ones, run fleet uninstall MACHINE, and install again")
	case !c.restartKeepsSessions && sessions > 0:
		return outdatedWarning("a restart by "+c.nextConfig.Record.Manager+" would kill the running sessions", "when they have exited, "+updateOverSSH)
	case c.hasOtherHostsFile:
		return outdatedWarning("another host that shares the home directory wrote "+c.editedPaths[0], "to give this host its own service, run fleet install for it again")
	case len(c.editedPaths) > 0 && !c.req.OverwriteEdits: // this comes last, because the flag overcomes none of the others
		return outdatedWarning(c.describeEdits(), overwriteEdits)
	}

	return nil
}

func (c *serviceChange) describeEdits() string {
	return strings.Join(c.editedPaths, " and ") + " was edited, or written by a version that is no longer installed"
}

// unwritableScript prints something if the nearest existing directory above $1 cannot be written.
const unwritableScript = `d=${1%/*}
while [ -n "$d" ] && [ ! -e "$d" ]; do d=${d%/*}; done
[ -w "${d:-/}" ] || echo unwritable`

// unwritableWarning returns a warning if the new files cannot be written, as with a read-only /etc.
func (c *serviceChange) unwritableWarning(ctx context.Context) *wire.Blocker {
	for _, f := range c.nextConfig.Files {
		out, _ := c.inst.RemoteShell.RunForOutput(ctx, f.Owner == "root" && c.onWorkstation, hostshell.Script{Body: unwritableScript, Args: []string{f.Path}})
		if len(out) > 0 {
			return outdatedWarning(f.Path+" cannot be written", "make its directory writable; then, "+updateOverSSH)
		}
	}
	return nil
}
