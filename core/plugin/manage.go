package plugin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/system/clipath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk"
)

// SchemaPlugins is the schema of a ListDoc.
const SchemaPlugins = "fleet.plugins/v1"

// ListDoc is the document fleet.plugins/v1, which `fleet plugin ls --json` prints.
type ListDoc struct {
	Schema        string      `json:"schema"`
	Plugins       []PluginDoc `json:"plugins"`        // one entry for each plugin file
	SearchedPaths []PathDoc   `json:"paths"`          // every path that was searched, in order
	Pins          []PinDoc    `json:"pins,omitempty"` // the plugins that the team has pinned
}

// PinDoc describes a plugin that the team has pinned.
type PinDoc struct {
	Name             string            `json:"name"`    // KIND-NAME
	Version          string            `json:"version"` // the pinned version
	SHA256ByPlatform map[string]string `json:"builds"`  // by GOOS/GOARCH
	Signer           string            `json:"signer"`  // the name of the administrator
	IsSynced         bool              `json:"synced"`  // this workstation has the builds
}

// PluginDoc describes a file with a plugin's name (fleet-KIND-NAME). State says whether fleet
// accepts it.
type PluginDoc struct {
	FileName   string `json:"file"`        // base name
	Kind       string `json:"kind"`        // one of "transport", "service" and "probe"
	Name       string `json:"name"`        // the plugin's name
	Path       string `json:"path"`        // the path of the file
	State      string `json:"state"`       // taken | shadowed | refused
	Why        string `json:"why"`         // the reason for the state; can be empty
	FirstParty bool   `json:"first_party"` // true if the plugin ships with fleet
	Locked     bool   `json:"locked"`      // true if the lock file lists the plugin
	SHA256     string `json:"sha256"`      // from the lock file
	Version    string `json:"version"`     // from the lock file
	Summary    string `json:"summary"`     // the plugin's one-line description
	// Platforms has the GOOS/GOARCH of each build of a vendor's probe or service manager.
	Platforms []string `json:"platforms,omitempty"`
}

// PathDoc describes one searched path.
type PathDoc struct {
	Path   string `json:"path"`   // the directory or file
	Source string `json:"source"` // why fleet searches the path, in words
	State  string `json:"state"`  // searched | absent | taken | shadowed | refused | ignored
	Why    string `json:"why"`    // the reason for the state; can be empty
}

// List returns the plugins and the searched paths. It executes nothing. If a lock file cannot
// be read, List returns an error together with the document.
func (c *Catalog) List() (ListDoc, error) {
	found, tried, err := c.Discover()
	doc := ListDoc{Schema: SchemaPlugins, Plugins: []PluginDoc{}, SearchedPaths: []PathDoc{}}
	altered := c.alteredPlugins(found)
	for _, f := range found {
		if why, ok := altered[f.Path]; ok {
			f.State, f.StateReason = StateRefused, why
		}
		doc.Plugins = append(doc.Plugins, f.doc())
	}

	for _, t := range tried {
		if why, ok := altered[t.Path]; ok && t.State == StateTaken {
			t.State, t.Why = StateRefused, why
		}
		doc.SearchedPaths = append(doc.SearchedPaths, PathDoc(t))
	}
	return doc, err
}

// alteredPlugins returns, by path, why plugins that Discover took would fail the check of their hash.
func (c *Catalog) alteredPlugins(found []Candidate) map[string]string {
	altered := map[string]string{}
	checked := map[string]error{} // all first-party plugins are links to one program
	for _, f := range found {
		if f.State != StateTaken {
			continue
		}

		real, _ := filepath.EvalSymlinks(f.Path)
		key := real + f.LockEntry.SHA256
		if _, ok := checked[key]; !ok {
			checked[key] = c.VerifyHash(f)
		}

		switch err := fault.Of(checked[key]); {
		case err == nil:
		case err.Code == CodeAltered:
			altered[f.Path] = "it has changed since it was recorded in plugins.lock; " + err.Hint
		default:
			altered[f.Path] = "it cannot be read"
		}
	}
	return altered
}

func (c Candidate) doc() PluginDoc {
	doc := PluginDoc{
		FileName: filepath.Base(c.Path), Kind: string(c.Kind), Name: c.Name, Path: c.Path,
		State: c.State, Why: c.StateReason, FirstParty: c.IsBundled, Locked: c.LockEntry.FileName != "",
		SHA256: c.LockEntry.SHA256, Version: c.LockEntry.Description.Version, Summary: c.LockEntry.Description.Summary,
	}
	if doc.Locked && !c.IsBundled && c.Kind != sdk.KindTransport {
		doc.Platforms = buildPlatforms(c.LockEntry)
	}
	return doc
}

// LookupByAnyName finds a plugin by its file name (fleet-probe-host), by KIND-NAME (probe-host) or by
// NAME (host). It returns an error if several plugins match.
func (c *Catalog) LookupByAnyName(what string) (Candidate, error) {
	found, _, err := c.Discover()
	if err != nil {
		return Candidate{}, err
	}

	var hits []Candidate
	for _, f := range found {
		if f.State != StateShadowed && MatchesName(filepath.Base(f.Path), what) {
			if i := slices.IndexFunc(hits, func(h Candidate) bool { return h.Kind == f.Kind && h.Name == f.Name }); i < 0 {
				hits = append(hits, f)
			} else if f.State == StateTaken {
				hits[i] = f
			}
		}
	}

	switch len(hits) {
	case 0:
		return Candidate{}, fault.New(fault.NotFound, CodeMissing, "cannot find a plugin named %q", what).
			WithHint("fleet plugin ls shows the paths that fleet searches")
	case 1:
		return hits[0], nil
	}

	return Candidate{}, ambiguousError(what, len(hits), filepath.Base(hits[0].Path))
}

// MatchesName reports whether `word` names the plugin file, as fleet-KIND-NAME, KIND-NAME or NAME.
func MatchesName(file, word string) bool {
	_, name, ok := sdk.ParseFileName(file)
	return ok && (word == file || "fleet-"+word == file || word == name)
}

func ambiguousError(word string, plugins int, example string) error {
	return fault.Usagef("%q matches %d plugins; use the file name, such as %s", word, plugins, example)
}

// DescribeAndHash runs `NAME describe` on a private copy of the plugin, and returns the description and the copy's
// SHA-256 hash.
func (c *Catalog) DescribeAndHash(ctx context.Context, path string) (sdk.Description, string, error) {
	return c.describeAndHash(ctx, path, path)
}

// describeAndHash does the same as DescribeAndHash, but its errors name the file `shown` instead of `path`.
// Inspect calls it with the path of a temporary copy, which would mean nothing to the person.
func (c *Catalog) describeAndHash(ctx context.Context, path, shown string) (sdk.Description, string, error) {
	file := filepath.Base(path)
	if _, _, ok := sdk.ParseFileName(file); !ok {
		return sdk.Description{}, "", errNotPluginName(file)
	}

	if err := checkSafeToRun(path); err != nil {
		return sdk.Description{}, "", c.pluginError(CodeNotTaken, shown, "", "is not allowed to run: %s", err).
			WithHint(ownershipHint)
	}

	dir, err := c.newLockedRunDir()
	if err != nil {
		return sdk.Description{}, "", err
	}
	defer dir.remove()

	img, err := newExecCopy(path, dir.path)
	if err != nil {
		return sdk.Description{}, "", c.pluginError(CodeNotStarted, shown, "", "cannot be read: %s", err)
	}
	defer img.close()

	d, err := c.runDescribeCommand(ctx, shown, img)
	return d, img.sha256, err
}

func (c *Catalog) runDescribeCommand(ctx context.Context, path string, img *execCopy) (sdk.Description, error) {
	file := filepath.Base(path)
	allowed := c.Timeouts.withDefaults().Describe
	ctx, cancel := context.WithTimeout(ctx, allowed)
	defer cancel()

	cmd := exec.Command(img.execPath)
	cmd.Args = []string{file, "describe"}
	cmd.Dir, cmd.Env = "/", allowlistedEnv()

	p, err := newChildProcess(file, cmd)
	if err != nil {
		return sdk.Description{}, err
	}

	if err := p.Start(ctx); err != nil {
		return sdk.Description{}, c.pluginError(CodeNotStarted, path, "", "cannot be started: %s", err).
			WithHint("check that the file was built for this system")
	}

	words := &tailBuffer{maxBytes: 8 << 10}
	drained := make(chan struct{})
	go func() { // this goroutine ends when childProcess.reapAndKillGroup closes the pipe, after the plugin has exited
		defer close(drained)
		_, _ = io.Copy(words, p.Stderr())
	}()

	out := make(chan []byte, 1)
	go func() { // this goroutine ends when the pipe closes, like the goroutine above
		b, _ := io.ReadAll(io.LimitReader(p.Stdout(), sdk.MaxDescription+1))
		out <- b
	}()

	var text []byte
	select {
	case <-p.exited:
		text = <-out
	case text = <-out:
		if len(text) <= sdk.MaxDescription {
			p.waitExitOrCancel(ctx)
		}
	case <-ctx.Done():
	}

	late := ctx.Err() != nil
	_ = p.Kill(ctx)
	<-p.exited
	<-drained

	switch {
	case late:
		return sdk.Description{}, c.pluginError(CodeSlow, path, "", "did not print its description within %s", allowed).
			WithHint("check that the file is a fleet plugin")
	case p.waitErr != nil && len(text) <= sdk.MaxDescription:
		return sdk.Description{}, c.pluginError(CodeCrashed, path, "",
			"did not print its description (%s); %s", p.describeExit(), describeLastStderr(words.String())).
			WithHint("check that the file is a fleet plugin; if it is, it might need a newer SDK")
	}

	d, err := sdk.ParseDescription(bytes.TrimSpace(text))
	if err == nil && d.FileName() != file {
		err = fmt.Errorf("it describes a different plugin, %s", d.FileName())
	}
	if err != nil {
		return sdk.Description{}, c.pluginError(CodeGarbled, path, d.Version, "printed an invalid description: %s", err).
			WithHint("check that the file is a fleet plugin")
	}

	return d, nil
}

// waitExitOrCancel waits for the process to exit.
func (p *childProcess) waitExitOrCancel(ctx context.Context) {
	select {
	case <-p.exited:
	case <-ctx.Done():
	}
}

// Inspect runs this computer's build to read its description, and returns the pin that identifies the builds. It refuses a plugin
// that this version of fleet cannot run, or that has the same name as one of fleet's own.
func (c *Catalog) Inspect(ctx context.Context, b Builds) (Pin, error) {
	found, _, err := c.Discover()
	if err != nil {
		return Pin{}, err
	}
	if hasBundled(found, b.FileName) {
		return Pin{}, fault.New(fault.Refused, CodeNotTaken, "cannot install %s: fleet has a built-in plugin with this name", b.FileName)
	}

	files, err := b.byPlatform()
	if err != nil {
		return Pin{}, err
	}

	if err := c.makeInstallDirs(); err != nil {
		return Pin{}, err
	}
	staged, err := os.MkdirTemp(c.InstallDir, ".new-")
	if err != nil {
		return Pin{}, fmt.Errorf("cannot create the plugin directory: %w", err)
	}
	defer rmtree.Remove(staged)

	own := files[ownPlatform]
	tmp := filepath.Join(staged, b.FileName)
	if err := os.WriteFile(tmp, own.program, 0o700); err != nil {
		return Pin{}, fmt.Errorf("cannot copy the plugin: %w", err)
	}

	d, _, err := c.describeAndHash(ctx, tmp, own.path)
	if err != nil {
		return Pin{}, err
	}
	if code, why, hint := c.protocolMismatch(d); code != "" {
		return Pin{}, c.pluginError(code, own.path, d.Version, "is not allowed to run: %s", why).WithHint("%s", hint)
	}

	pin := Pin{Description: d, SHA256ByPlatform: map[string]string{}}
	for platform, f := range files {
		pin.SHA256ByPlatform[platform] = sha256Hex(f.program)
	}
	return pin, nil
}

// Install copies a vendor's plugin to the person's plugin directory and adds it to the lock file. The builds replace all that were
// installed before. replacesBuild is true if those were different, although they had the same version.
func (c *Catalog) Install(ctx context.Context, b Builds) (_ PluginDoc, replacesBuild bool, _ error) {
	pin, err := c.Inspect(ctx, b)
	if err != nil {
		return PluginDoc{}, false, err
	}

	programs, err := pin.Match(b)
	if err != nil {
		return PluginDoc{}, false, err
	}

	entry := pin.lockEntry()
	maps.DeleteFunc(entry.OtherBuildsSHA256, func(platform, _ string) bool { return programs[platform] == nil })
	locked, _ := c.readVendorLock() // Inspect has read it
	was, _ := locked.Get(b.FileName)
	replacesBuild = was.Description.Version == entry.Description.Version && was.SHA256 != entry.SHA256

	path, err := c.storePrivate(entry, programs)
	if err != nil {
		return PluginDoc{}, false, err
	}

	installed := Candidate{Kind: pin.Description.Kind, Name: pin.Description.Name, Path: path, State: StateTaken, LockEntry: entry}
	return installed.doc(), replacesBuild, nil
}

// storePrivate stores programs, by platform, in the person's plugin directory.
func (c *Catalog) storePrivate(entry lock.Entry, programs map[string][]byte) (path string, _ error) {
	if err := c.makeInstallDirs(); err != nil {
		return "", err
	}

	// Update plugins.lock before replacing the plugin file. After a crash between the two steps, the old file no
	// longer matches its entry, so fleet refuses to run the plugin until it is installed again.
	if err := c.updateLockFile(func(l lock.Lock) lock.Lock { return l.With(entry) }); err != nil {
		return "", err
	}

	path = filepath.Join(c.InstallDir, entry.FileName)
	if err := replaceBuilds(path, programs); err != nil {
		return "", fmt.Errorf("cannot install the plugin: %w", err)
	}
	return path, nil
}

func (c *Catalog) makeInstallDirs() error {
	if c.InstallDir == "" || c.VendorLockFile == "" {
		return errors.New("cannot install a plugin: HOME is not set")
	}
	if err := c.makeInstallDir(c.InstallDir); err != nil {
		return fmt.Errorf("cannot create the plugin directory: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(c.VendorLockFile), 0o700); err != nil {
		return fmt.Errorf("cannot create the state directory: %w", err)
	}
	return nil
}

func readPluginFile(path string) ([]byte, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // without O_NONBLOCK, opening a FIFO would wait
	if err != nil {
		return nil, err
	}
	defer f.Close()

	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() || st.Size() > maxPluginSize {
		return nil, fmt.Errorf("it is not a regular file, or is larger than %d bytes", maxPluginSize)
	}

	return io.ReadAll(io.LimitReader(f, maxPluginSize))
}

// Uninstall deletes a vendor's plugin from the person's plugin directory and from plugins.lock. It accepts the
// same names as LookupByAnyName.
func (c *Catalog) Uninstall(what string) error {
	l, err := c.readVendorLock()
	if err != nil {
		return err
	}

	var files []string
	for _, e := range l.Plugins {
		files = append(files, e.FileName)
	}

	entries, _ := os.ReadDir(c.InstallDir) // ignore errors: the lock may list the plugin even if the directory is gone
	own, _ := lock.Read(filepath.Join(c.InstallDir, lock.FileName))
	for _, e := range entries {
		if _, firstParty := own.Get(e.Name()); !firstParty && !slices.Contains(files, e.Name()) {
			files = append(files, e.Name())
		}
	}

	files = slices.DeleteFunc(files, func(file string) bool { return !MatchesName(file, what) })
	if len(files) > 1 {
		return ambiguousError(what, len(files), files[0])
	}

	if len(files) == 0 || c.InstallDir == "" {
		if f, err := c.LookupByAnyName(what); err == nil && !f.IsBundled && filepath.Dir(f.Path) == clipath.SystemRoot+SystemDir {
			return fault.New(fault.NotFound, CodeMissing, "plugin %q is installed for all users", what).WithHint("sudo fleet plugin rm --system %s", what)
		}
		return fault.New(fault.NotFound, CodeMissing, "plugin %q is not installed", what).
			WithHint("fleet plugin ls lists the plugins; built-in plugins cannot be removed")
	}

	file := files[0]
	path := filepath.Join(c.InstallDir, file)
	if err := replaceBuilds(path, nil); err != nil {
		return fmt.Errorf("cannot remove the plugin: %w", err)
	}

	return c.updateLockFile(func(l lock.Lock) lock.Lock { return l.Without(file) })
}

// updateLockFile changes the person's plugins.lock. It holds a file lock, so that two processes
// cannot overwrite each other's change.
func (c *Catalog) updateLockFile(change func(lock.Lock) lock.Lock) error {
	guard := c.VendorLockFile + ".lock"
	if c.isSystemWide {
		guard = "/var/run/fleet-plugins.lock" // a file that only root can open and that a reboot removes
	}

	f, err := os.OpenFile(guard, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("cannot change %s: %w", c.VendorLockFile, err)
	}
	defer f.Close()

	if err := filelock.WaitLock(context.Background(), f, 10*time.Second, 20*time.Millisecond); err != nil {
		return fmt.Errorf("cannot change %s: %w", c.VendorLockFile, err)
	}

	l, err := c.readVendorLock()
	if err != nil {
		return err
	}

	if l = change(l); c.isSystemWide && len(l.Plugins) == 0 { // uninstalling a vendor's package must leave nothing behind
		defer os.Remove(c.InstallDir) // fails harmlessly if the directory is not empty, as during a concurrent Install
		return durable.Remove(c.VendorLockFile)
	}

	if err := lock.Write(c.VendorLockFile, l); err != nil {
		return fmt.Errorf("cannot write %s: %w", c.VendorLockFile, err)
	}

	return nil
}
