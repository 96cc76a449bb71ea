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
	"syscall"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/plugins/sdk"
)

// Dir is a directory in which fleet looks for plugins.
type Dir struct {
	Path   string
	Source string // where the path came from, such as an environment variable; for display
	// IsBundled means that the directory belongs to fleet's installation. The build puts a plugins.lock there to list
	// fleet's own plugins.
	IsBundled bool
}

// Catalog is a set of plugin directories and lock files. The zero value has no plugins.
type Catalog struct {
	Dirs           []Dir  // earlier directories take precedence
	PersonLockFile string // path of the person's plugins.lock, or "" if there is no such file
	InstallDir     string // Install copies plugins to this directory
	SocketBaseDir  string // a private directory with a short path, for plugin sockets; defaults to a directory in /tmp
	// CacheDir is a directory in which verified copies of plugins are kept for later processes. Its parent must exist.
	// If it is empty or unusable, each process makes its own copies.
	CacheDir string
	Version  string // version of the program that hosts the plugins
	Log      hclog.Logger
	// Stderr receives the lines that plugins write to os.Stderr or with package log. They may hold secrets. It can be nil.
	Stderr   io.Writer
	Timeouts Timeouts

	isSystemWide bool // true if InstallDir and PersonLockFile are shared by all users

	sealedImages sealedImages
	cacheMu      sync.Mutex // held while a copy in CacheDir is checked or written
}

func (c *Catalog) log() hclog.Logger {
	if c.Log == nil {
		return hclog.NewNullLogger()
	}
	return c.Log
}

// Environment holds the values from which ForPerson derives the plugin directories.
type Environment struct {
	Getenv        func(string) string
	Executable    string // absolute path of the running program
	StateDir      string // fleet's state directory
	SocketBaseDir string
}

// CacheDirName is the name of Catalog.CacheDir in the person's state directory and in the agent's data directory.
const CacheDirName = "verified-plugins"

// ForPerson returns the catalog for fleet on a workstation.
func ForPerson(e Environment) *Catalog {
	c := &Catalog{PersonLockFile: filepath.Join(e.StateDir, lock.FileName), SocketBaseDir: e.SocketBaseDir}
	if runtime.GOOS != "linux" { // only Linux has sealed copies, and macOS scans every new program
		c.CacheDir = filepath.Join(e.StateDir, CacheDirName)
	}

	if d := e.Getenv("FLEET_PLUGIN_DIR"); d != "" {
		c.Dirs = append(c.Dirs, Dir{Path: d, Source: "FLEET_PLUGIN_DIR"})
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
		c.Dirs = append(c.Dirs, Dir{Path: c.InstallDir, Source: source})
	}

	c.Dirs = append(c.Dirs, dirOfExecutable(e.Executable), Dir{Path: clipath.SystemRoot + SystemDir, Source: "system", IsBundled: true})
	return c
}

// ForMachine returns the catalog for an installed version of the agent. The catalog searches only the
// executable's directory.
func ForMachine(executable, runBase string) *Catalog {
	return &Catalog{Dirs: []Dir{dirOfExecutable(executable)}, SocketBaseDir: runBase}
}

func dirOfExecutable(executable string) Dir {
	if real, err := filepath.EvalSymlinks(executable); err == nil {
		executable = real
	}
	return Dir{Path: filepath.Dir(executable), Source: "beside the executable", IsBundled: true}
}

// The possible outcomes for a directory or file that Discover looks at.
const (
	StateTaken    = "taken"    // fleet runs this plugin when it needs one with this name
	StateShadowed = "shadowed" // another plugin with the same name has precedence
	StateRefused  = "refused"  // fleet never runs this plugin; the field Why gives the reason
	StateIgnored  = "ignored"  // the file is not named fleet-KIND-NAME
	StateAbsent   = "absent"   // the directory does not exist
	StateSearched = "searched" // the directory was searched
)

// Found is a file with a plugin's name (fleet-KIND-NAME). State says whether fleet accepts it.
type Found struct {
	Kind      sdk.Kind
	Name      string
	Path      string
	State     string // taken | shadowed | refused
	Why       string
	IsBundled bool       // the plugin ships with fleet
	Entry     lock.Entry // the entry for this file in plugins.lock; zero if there is none

	code string // error code if the file was refused
	hint string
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
func (c *Catalog) Discover() ([]Found, []SearchedPath, error) {
	person, err := c.readPersonLock()
	var found []Found
	var tried []SearchedPath

	acceptResult := map[string]string{}
	for _, d := range c.Dirs {
		entries, readErr := os.ReadDir(d.Path)
		if readErr != nil {
			t := SearchedPath{Path: d.Path, Source: d.Source, State: StateRefused, Why: describeError(readErr)}
			if errors.Is(readErr, fs.ErrNotExist) {
				t.State = StateAbsent
			}
			tried = append(tried, t)
			continue
		}

		tried = append(tried, SearchedPath{Path: d.Path, Source: d.Source, State: StateSearched})
		own, vendors := lock.Lock{}, person
		if d.IsBundled {
			var ownErr, systemErr error
			vendors, systemErr = mergeSystemLock(person, d.Path)
			own, ownErr = lock.Read(filepath.Join(d.Path, lock.FileName))
			err = errors.Join(err, ownErr, systemErr)
		}

		for _, e := range entries {
			p := filepath.Join(d.Path, e.Name())
			if isLockedBuild(vendors, e.Name()) {
				continue
			}

			kind, name, ok := sdk.ParseFileName(e.Name())
			if !ok {
				// The executable's directory also holds unrelated programs, so report a file there only if its name
				// starts with "fleet-".
				if !d.IsBundled || strings.HasPrefix(e.Name(), "fleet-") {
					tried = append(tried, SearchedPath{Path: p, Source: d.Source, State: StateIgnored, Why: "the name does not have the form fleet-KIND-NAME"})
				}
				continue
			}

			f := c.classify(Found{Kind: kind, Name: name, Path: p}, own, vendors)
			if f.State == StateTaken {
				if first, dup := acceptResult[e.Name()]; dup {
					f.State, f.Why = StateShadowed, first+" has precedence"
				} else {
					acceptResult[e.Name()] = p
				}
			}

			found = append(found, f)
			tried = append(tried, SearchedPath{Path: p, Source: d.Source, State: f.State, Why: f.Why})
		}
	}

	return found, tried, err
}

func (c *Catalog) readPersonLock() (lock.Lock, error) {
	if c.PersonLockFile == "" {
		return lock.Lock{Schema: lock.Schema}, nil
	}
	return readTrustedLock(c.PersonLockFile)
}

// classify decides whether fleet accepts a file as a plugin. It does not open the file.
func (c *Catalog) classify(f Found, own, person lock.Lock) Found {
	base := filepath.Base(f.Path)
	refuse := func(code, why, hint string) Found {
		f.State, f.Why, f.code, f.hint = StateRefused, why, code, hint
		return f
	}

	if e, ok := own.Get(base); ok {
		f.IsBundled, f.Entry = true, e
	} else if e, ok := person.Get(base); ok {
		f.Entry = e
	}

	if err := checkRunnable(f.Path); err != nil {
		return refuse(CodeNotTaken, err.Error(), ownershipHint)
	}

	// Check who can change the lock file. Its parent directories need no check, because runnable has covered them.
	if f.IsBundled {
		if err := checkNotWritableByOthers(filepath.Join(filepath.Dir(f.Path), lock.FileName)); err != nil {
			return refuse(CodeNotTaken, err.Error(), "the lock file must be owned by you or root, and must not be writable by anyone else")
		}
	}

	if f.Entry.File == "" {
		return refuse(CodeNotTaken, "no plugins.lock lists it", "if you trust it, run: fleet plugin install "+f.Path)
	}
	if code, why, hint := c.checkProtocol(f.Entry.Description); code != "" {
		return refuse(code, why, hint)
	}

	f.State = StateTaken
	return f
}

// checkProtocol returns an error code if the plugin and this version of fleet have no protocol in common.
func (c *Catalog) checkProtocol(d sdk.Description) (code, why, hint string) {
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

// checkRunnable returns an error if fleet must not run the file because of its type, mode or
// owner.
func checkRunnable(path string) error {
	st, err := os.Stat(path) // follow symbolic links, because the target is what would run
	if err != nil {
		return errors.New(describeError(err))
	}
	if !st.Mode().IsRegular() {
		return errors.New("not a regular file")
	}
	if st.Mode().Perm()&0o111 == 0 {
		return errors.New("not executable")
	}
	return checkPathOwnership(path)
}

// checkPathOwnership returns an error if anyone other than this account or root could change or replace the file. It
// checks the file and every directory above it, both before and after resolving symbolic links.
func checkPathOwnership(path string) error {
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
		return checkOwner(p, st) // the mode of a symbolic link has no effect; checkPathOwnership also checks the link's directory
	}

	perm, sticky := st.Mode().Perm(), st.IsDir() && st.Mode()&fs.ModeSticky != 0
	byGroup := perm&0o020 != 0
	if sys, ok := st.Sys().(*syscall.Stat_t); byGroup && !sticky && perm&0o002 == 0 && ok {
		byGroup = !isAdminGroup(runtime.GOOS, sys.Gid) && !isPrivateGroup(sys.Gid)
	}
	if (byGroup || perm&0o002 != 0) && !sticky {
		return fmt.Errorf("other accounts can write to %s (mode %04o)", p, perm)
	}

	return checkOwner(p, st)
}

func checkOwner(p string, st fs.FileInfo) error {
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("cannot find the owner of %s", p)
	}
	if sys.Uid != 0 && sys.Uid != uint32(os.Geteuid()) {
		return fmt.Errorf("%s belongs to another account (UID %d)", p, sys.Uid)
	}
	return nil
}

// describeError returns an error's text without the path, because callers print the path separately.
func describeError(err error) string {
	var pe *fs.PathError
	if errors.As(err, &pe) {
		return pe.Err.Error()
	}
	return err.Error()
}

// Find returns the plugin of this kind and name. If fleet refuses to run it, the error says why.
// If there is no such plugin, the error lists the directories that were searched.
func (c *Catalog) Find(kind sdk.Kind, name string) (Found, error) {
	file := sdk.Description{Kind: kind, Name: name}.FileName()
	found, tried, lockErr := c.Discover()
	var refused *Found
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
		why, hint := refused.Why, refused.hint
		if lockErr != nil && refused.Entry.File == "" {
			why, hint = "a lock file cannot be read: "+lockErr.Error(), "repair or remove the lock file, then install the plugin again"
		}
		return Found{}, c.pluginError(refused.code, refused.Path, refused.Entry.Description.Version, "is not allowed to run: %s", why).WithHint("%s", hint)
	}

	var dirs []string
	for _, t := range tried {
		if t.State == StateSearched || t.State == StateAbsent {
			dirs = append(dirs, t.Path)
		}
	}

	hint := "fleet plugin ls shows the paths that fleet searches"
	if !slices.ContainsFunc(found, func(f Found) bool { return f.IsBundled }) {
		hint = "fleet's own plugins are missing, as they are after go install; run make install in fleet's source directory"
	}

	return Found{}, fault.New(fault.Failure, CodeMissing, "fleet %s cannot find plugin %s in %s", c.version(), file, strings.Join(dirs, ", ")).
		WithHint("%s", hint)
}

// NamesOfKind returns the names of the plugins of one kind. It omits plugins that fleet refuses to run.
func (c *Catalog) NamesOfKind(kind sdk.Kind) ([]string, error) {
	found, _, err := c.Discover()
	var names []string
	for _, f := range found {
		if f.Kind == kind && f.State == StateTaken {
			names = append(names, f.Name)
		}
	}
	return names, err
}
