package plugin

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/plugins/sdk"
)

// SearchDir is a directory in which fleet looks for plugins.
type SearchDir struct {
	Path        string
	OriginLabel string // where the path came from, such as an environment variable; for display
	// IsBundled means that the directory belongs to fleet's installation. The build puts a plugins.lock there to list
	// fleet's own plugins.
	IsBundled bool
}

// Catalog is a set of plugin directories and lock files. The zero value has no plugins.
type Catalog struct {
	SearchDirs     []SearchDir // earlier directories take precedence
	VendorLockFile string      // path of the lock file for vendors' plugins, or "" if there is no such file
	InstallDir     string      // Install copies plugins to this directory
	SocketBaseDir  string      // a private directory with a short path, for plugin sockets; defaults to a directory in /tmp
	// VerifiedCopyDir is a directory in which verified copies of plugins are kept for later processes. Its parent must exist.
	// If it is empty or unusable, each process makes its own copies.
	VerifiedCopyDir string
	FleetVersion    string // version of the program that hosts the plugins
	Log             hclog.Logger
	// PluginStderr receives the lines that plugins write to os.Stderr or with package log. They may hold secrets. It can be nil.
	PluginStderr io.Writer
	Timeouts     Timeouts

	isSystemWide bool // true if InstallDir and VendorLockFile are shared by all users

	team atomic.Pointer[Team] // see UseTeam

	sealedCopies sealedCopyCache
	cacheMu      sync.Mutex // held while a copy in VerifiedCopyDir is checked or written
}

func (c *Catalog) log() hclog.Logger {
	if c.Log == nil {
		return hclog.NewNullLogger()
	}
	return c.Log
}

// Environment holds the values from which WorkstationCatalog derives the plugin directories.
type Environment struct {
	Getenv          func(string) string
	FleetExecutable string // absolute path of the running program
	StateDir        string // fleet's state directory
	SocketBaseDir   string
}

// CacheDirName is the name of Catalog.VerifiedCopyDir in the person's state directory and in the agent's data directory.
const CacheDirName = "verified-plugins"

// WorkstationCatalog returns the catalog for fleet on a workstation.
func WorkstationCatalog(e Environment) *Catalog {
	c := &Catalog{VendorLockFile: filepath.Join(e.StateDir, lock.FileName), SocketBaseDir: e.SocketBaseDir}
	if runtime.GOOS != "linux" { // only Linux has sealed copies, and macOS scans every new program
		c.VerifiedCopyDir = filepath.Join(e.StateDir, CacheDirName)
	}

	if d := e.Getenv("FLEET_PLUGIN_DIR"); d != "" {
		c.SearchDirs = append(c.SearchDirs, SearchDir{Path: d, OriginLabel: "FLEET_PLUGIN_DIR"})
	}

	data, source := e.Getenv("XDG_DATA_HOME"), "XDG_DATA_HOME"
	if !filepath.IsAbs(data) {
		if home := e.Getenv("HOME"); home != "" {
			data, source = filepath.Join(home, ".local", "share"), "home directory"
		} else {
			data = ""
		}
	}

	if data != "" {
		c.InstallDir = filepath.Join(data, "fleet", "plugins")
		c.SearchDirs = append(c.SearchDirs, SearchDir{Path: c.InstallDir, OriginLabel: source})
	}

	c.SearchDirs = append(c.SearchDirs, executableSearchDir(e.FleetExecutable),
		SearchDir{Path: clipath.SystemRoot + SystemDir, OriginLabel: "system", IsBundled: true})
	return c
}

// MachineCatalog returns the catalog for an installed version of the agent. The catalog searches only the
// executable's directory.
func MachineCatalog(executable, runBase string) *Catalog {
	return &Catalog{SearchDirs: []SearchDir{executableSearchDir(executable)}, SocketBaseDir: runBase}
}

func executableSearchDir(executable string) SearchDir {
	if real, err := filepath.EvalSymlinks(executable); err == nil {
		executable = real
	}
	return SearchDir{Path: filepath.Dir(executable), OriginLabel: "beside the executable", IsBundled: true}
}

// The possible outcomes for a directory or file that Discover looks at.
const (
	StateTaken    = "taken"    // fleet runs this plugin when it needs one with this name
	StateShadowed = "shadowed" // another plugin with the same name has precedence
	StateRefused  = "refused"  // fleet never runs this plugin; the field StateReason gives the reason
	StateIgnored  = "ignored"  // the file is not named fleet-KIND-NAME
	StateAbsent   = "absent"   // the directory does not exist
	StateSearched = "searched" // the directory was searched
)

// Candidate is a file with a plugin's name (fleet-KIND-NAME). State says whether fleet accepts it.
type Candidate struct {
	Kind        sdk.Kind
	Name        string
	Path        string
	State       string // taken | shadowed | refused
	StateReason string
	IsBundled   bool       // the plugin ships with fleet
	LockEntry   lock.Entry // the entry for this file in plugins.lock; zero if there is none

	refusalCode string // error code if the file was refused
	refusalHint string
}

// SearchedPath records the outcome for one directory or file that Discover looked at.
type SearchedPath struct {
	Path   string
	Source string
	State  string
	Why    string
}

// Discover searches every directory without executing anything. If a lock file cannot be read, Discover returns
// an error and marks the plugins that depend on that file as refused.
func (c *Catalog) Discover() ([]Candidate, []SearchedPath, error) {
	person, err := c.readVendorLock()
	var found []Candidate
	var tried []SearchedPath

	acceptedPaths := map[string]string{}
	for _, d := range c.SearchDirs {
		entries, readErr := os.ReadDir(d.Path)
		if readErr != nil {
			t := SearchedPath{Path: d.Path, Source: d.OriginLabel, State: StateRefused, Why: errorTextWithoutPath(readErr)}
			if errors.Is(readErr, fs.ErrNotExist) {
				t.State = StateAbsent
			}
			tried = append(tried, t)
			continue
		}

		tried = append(tried, SearchedPath{Path: d.Path, Source: d.OriginLabel, State: StateSearched})
		own, vendors := lock.Lock{}, person
		if d.IsBundled {
			var ownErr, systemErr error
			vendors, systemErr = mergeSystemLock(person, d.Path)
			own, ownErr = lock.Read(filepath.Join(d.Path, lock.FileName))
			err = errors.Join(err, ownErr, systemErr)
		}

		for _, e := range entries {
			p := filepath.Join(d.Path, e.Name())
			if isListedForeignBuild(vendors, e.Name()) {
				continue
			}

			kind, name, ok := sdk.ParseFileName(e.Name())
			if !ok {
				// The executable's directory also holds unrelated programs, so report a file there only if its name
				// starts with "fleet-".
				if !d.IsBundled || strings.HasPrefix(e.Name(), "fleet-") {
					tried = append(tried, SearchedPath{Path: p, Source: d.OriginLabel, State: StateIgnored,
						Why: "the name does not have the form fleet-KIND-NAME"})
				}
				continue
			}

			f := c.acceptOrRefuse(Candidate{Kind: kind, Name: name, Path: p}, own, vendors)
			if f.State == StateTaken {
				if first, dup := acceptedPaths[e.Name()]; dup {
					f.State, f.StateReason = StateShadowed, first+" has precedence"
				} else {
					acceptedPaths[e.Name()] = p
				}
			}

			found = append(found, f)
			tried = append(tried, SearchedPath{Path: p, Source: d.OriginLabel, State: f.State, Why: f.StateReason})
		}
	}

	found, tried = c.withSyncedPlugins(found, tried)
	return found, tried, err
}

func (c *Catalog) readVendorLock() (lock.Lock, error) {
	if c.VendorLockFile == "" {
		return lock.Lock{Schema: lock.Schema}, nil
	}
	return readTrustedLock(c.VendorLockFile)
}

// acceptOrRefuse decides whether fleet accepts a file as a plugin. It does not open the file.
func (c *Catalog) acceptOrRefuse(f Candidate, own, person lock.Lock) Candidate {
	base := filepath.Base(f.Path)
	refuse := func(code, why, hint string) Candidate {
		f.State, f.StateReason, f.refusalCode, f.refusalHint = StateRefused, why, code, hint
		return f
	}

	if e, ok := own.Get(base); ok {
		f.IsBundled, f.LockEntry = true, e
	} else if e, ok := person.Get(base); ok {
		f.LockEntry = e
	}

	if err := checkSafeToRun(f.Path); err != nil {
		return refuse(CodeNotTaken, err.Error(), ownershipHint)
	}

	// Check who can change the lock file. Its parent directories need no check, because checkSafeToRun has covered them.
	if f.IsBundled {
		if err := checkNotWritableByOthers(filepath.Join(filepath.Dir(f.Path), lock.FileName)); err != nil {
			return refuse(CodeNotTaken, err.Error(), "the lock file must be owned by you or root, and must not be writable by anyone else")
		}
	}

	if f.LockEntry.FileName == "" {
		return refuse(CodeNotTaken, "no plugins.lock lists it", "if you trust it, run: fleet plugin install "+f.Path)
	}
	if code, why, hint := c.protocolMismatch(f.LockEntry.Description); code != "" {
		return refuse(code, why, hint)
	}

	f.State = StateTaken
	return f
}

// protocolMismatch returns an error code if the plugin and this version of fleet have no protocol in common.
func (c *Catalog) protocolMismatch(d sdk.Description) (code, why, hint string) {
	ours := d.Kind.Protocol()
	newest := 0
	for _, p := range d.Protocols {
		if p == ours {
			return "", "", ""
		}
		var n int
		if _, err := fmt.Sscanf(p[strings.LastIndexByte(p, '.')+1:], "v%d", &n); err == nil {
			newest = max(newest, n)
		}
	}

	theirs := strings.Join(d.Protocols, ", ")
	if newest > sdk.ProtocolVersion {
		return CodeTooNew, fmt.Sprintf("it supports %s, but this version of fleet supports only %s",
			theirs, ours), "upgrade fleet, or install an older version of the plugin"
	}

	return CodeTooOld, fmt.Sprintf("it supports %s, but this version of fleet supports only %s", theirs, ours), "upgrade the plugin"
}

// ownershipHint explains which files fleet accepts as plugins.
const ownershipHint = "the plugin and all its parent directories must be owned by you or root, and must not be writable by anyone else"

// checkSafeToRun returns an error if fleet must not run the file because of its type, mode or
// owner.
func checkSafeToRun(path string) error {
	st, err := os.Stat(path) // follow symbolic links, because the target is what would run
	if err != nil {
		return errors.New(errorTextWithoutPath(err))
	}
	if !st.Mode().IsRegular() {
		return errors.New("not a regular file")
	}
	if st.Mode().Perm()&0o111 == 0 {
		return errors.New("not executable")
	}
	return checkPathTamperProof(path)
}

// checkPathTamperProof returns an error if anyone other than this account or root could change or replace the file. It
// checks the file and every directory above it, both before and after resolving symbolic links.
func checkPathTamperProof(path string) error {
	abs, err := filepath.Abs(path)
	if err != nil {
		return err
	}

	real, err := filepath.EvalSymlinks(abs)
	if err != nil {
		return err
	}

	checked := map[string]bool{}
	for _, p := range []string{abs, real} {
		for {
			if !checked[p] {
				checked[p] = true
				if err := checkNotWritableByOthers(p); err != nil {
					return err
				}
			}
			up := filepath.Dir(p)
			if up == p {
				break
			}
			p = up
		}
	}

	return nil
}

// checkNotWritableByOthers returns an error if anyone other than this account or root can change the file or directory p. It
// accepts a writable directory with the sticky bit, such as /tmp, because other accounts can add files there
// but cannot replace ours.
func checkNotWritableByOthers(p string) error {
	st, err := os.Lstat(p)
	if err != nil {
		return err
	}
	if st.Mode()&fs.ModeSymlink != 0 {
		return checkOwnedBySelfOrRoot(p, st) // the mode of a symbolic link has no effect; checkPathTamperProof also checks the link's directory
	}

	perm, sticky := st.Mode().Perm(), st.IsDir() && st.Mode()&fs.ModeSticky != 0
	byGroup := perm&0o020 != 0
	byOthers := perm&0o002 != 0
	onlyByGroup := byGroup && !byOthers && !sticky
	if sys, ok := st.Sys().(*syscall.Stat_t); ok && onlyByGroup {
		byGroup = !isMacAdminGroup(runtime.GOOS, sys.Gid) && !isUserPrivateGroup(sys.Gid)
	}
	if isWritable := byGroup || byOthers; isWritable && !sticky {
		return fmt.Errorf("other accounts can write to %s (mode %04o)", p, perm)
	}

	return checkOwnedBySelfOrRoot(p, st)
}

func checkOwnedBySelfOrRoot(p string, st fs.FileInfo) error {
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("cannot find the owner of %s", p)
	}
	if sys.Uid != 0 && sys.Uid != uint32(os.Geteuid()) {
		return fmt.Errorf("%s belongs to another account (UID %d)", p, sys.Uid)
	}
	return nil
}

// errorTextWithoutPath returns an error's text without the path, because callers print the path separately.
func errorTextWithoutPath(err error) string {
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		return pe.Err.Error()
	}
	return err.Error()
}

// FindRunnable returns the plugin of this kind and name. If fleet refuses to run it, the error says why.
// If there is no such plugin, the error lists the directories that were searched.
func (c *Catalog) FindRunnable(kind sdk.Kind, name string) (Candidate, error) {
	file := sdk.Description{Kind: kind, Name: name}.FileName()
	found, tried, lockErr := c.Discover()
	var refused *Candidate
	for i, f := range found {
		if f.Kind != kind || f.Name != name {
			continue
		}
		if f.State == StateTaken {
			return f, nil
		}
		if refused == nil {
			refused = &found[i]
		}
	}

	if refused != nil {
		why, hint := refused.StateReason, refused.refusalHint
		if lockErr != nil && refused.LockEntry.FileName == "" {
			why, hint = "a lock file cannot be read: "+lockErr.Error(), "repair or remove the lock file, then install the plugin again"
		}
		return Candidate{}, c.pluginError(refused.refusalCode, refused.Path, refused.LockEntry.Description.Version,
			"is not allowed to run: %s", why).WithHint("%s", hint)
	}

	for _, pin := range c.pinsBeside(found) {
		if pin.Description.FileName() == file && pin.SHA256ByPlatform[ownPlatform] != "" {
			return Candidate{}, fault.New(fault.Failure, CodeMissing, notSyncedFormat, pin).WithHint(syncHint)
		}
	}

	var dirs []string
	for _, t := range tried {
		if t.State == StateSearched || t.State == StateAbsent {
			dirs = append(dirs, t.Path)
		}
	}

	hint := "fleet plugin ls shows the paths that fleet searches"
	if !slices.ContainsFunc(found, func(f Candidate) bool { return f.IsBundled }) {
		hint = "fleet's own plugins are missing, as they are after go install; run make install in fleet's source directory"
	}

	return Candidate{}, fault.New(fault.Failure, CodeMissing, "fleet %s cannot find plugin %s in %s", c.fleetVersion(), file, strings.Join(dirs, ", ")).
		WithHint("%s", hint)
}

// RunnableNames returns the names of the plugins of one kind. It omits plugins that fleet refuses to run.
func (c *Catalog) RunnableNames(kind sdk.Kind) ([]string, error) {
	found, _, err := c.Discover()
	var names []string
	for _, f := range found {
		if f.Kind == kind && f.State == StateTaken {
			names = append(names, f.Name)
		}
	}
	return names, err
}
