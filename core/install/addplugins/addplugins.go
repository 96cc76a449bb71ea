// Package addplugins makes the artifact for a machine from the stock artifact and the vendors' plugins on this
// workstation.
//
// An update keeps a machine's plugins (R4). This could break wherever a machine changes its artifact, so each such place
// calls artifact.Contents.CheckPluginsKept with the machine's own files, under the install lock: an install and an update over
// SSH, agentd update, which also serves orders, and a bundle. What the plane says about plugins can only prevent an order.
//
// A build that the team has pinned wins over every other build of that name, and no recipe leaves it out because this
// workstation is missing it.
//
// The user's key signs only what this workstation has verified: the stock artifact by its signature, and each plugin by
// the hash in a lock file. No byte comes from a machine or from the plane. The same stock artifact and plugins give the
// same content hash on every workstation, so colleagues do not replace each other's artifacts.
//
// The package knows nothing about machines, connections and command lines.
package addplugins

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/protocol/wire"
)

// Composer verifies, packs and signs each artifact once, for all machines of a command. It is safe for concurrent use.
type Composer struct {
	StockDirs     []string // where the stock artifacts are
	StockSigners  artifact.Signers
	PluginCatalog *plugin.Catalog
	// SigningKey returns the person's key, and a function that releases it.
	SigningKey func() (ssh.Signer, func(), error)
	Notef      func(format string, args ...any)

	stockCache, packedCache, signedCache onceCache[*artifact.Artifact]
	pluginBuildCache                     onceCache[[]plugin.PlatformBuild]
}

// onceCache remembers the first result for each key.
type onceCache[T any] struct{ byKey sync.Map }

func (c *onceCache[T]) get(key string, compute func() (T, error)) (T, error) {
	first, _ := c.byKey.LoadOrStore(key, sync.OnceValues(compute))
	return first.(func() (T, error))()
}

// StockArtifact returns the artifact for a platform as it is on this computer.
func (c *Composer) StockArtifact(goos, goarch string) (*artifact.Artifact, error) {
	return c.stockCache.get(goos+"/"+goarch, func() (*artifact.Artifact, error) {
		stock, err := artifact.Find(c.StockDirs, goos, goarch, c.StockSigners)
		if err != nil {
			return nil, err
		}
		if newer := artifact.FindNewerVersion(c.StockDirs, goos, goarch, stock.Manifest.Version); newer != "" {
			c.Notef("warning: using agent %s from %s even though the newer %s is installed; to use the newer agent, "+
				"move that directory out of the way and add your plugins with fleet plugin install", stock.Contents(), filepath.Dir(stock.ArchivePath), newer)
		}
		return stock, nil
	})
}

// installedPluginBuilds returns the builds for a platform of the plugins on this computer.
func (c *Composer) installedPluginBuilds(goos, goarch string) ([]plugin.PlatformBuild, error) {
	return c.pluginBuildCache.get(goos+"/"+goarch, func() ([]plugin.PlatformBuild, error) {
		builds, leftOut, err := c.PluginCatalog.VendorBuildsFor(goos, goarch)
		for _, why := range leftOut {
			c.Notef("warning: %s", why)
		}
		return builds, err
	})
}

// Recipe describes an artifact that need not exist yet.
type Recipe struct {
	artifact.Contents
	composer     *Composer
	stock        *artifact.Artifact
	pluginBuilds []plugin.PlatformBuild
}

func (c *Composer) newRecipe(goos, goarch string) (Recipe, error) {
	stock, err := c.StockArtifact(goos, goarch)
	if err != nil {
		return Recipe{}, err
	}
	r := Recipe{composer: c, stock: stock}
	r.AgentVersion = stock.Manifest.Version
	r.pluginBuilds, err = c.installedPluginBuilds(goos, goarch)
	return r, err
}

// pinOf returns the team's pin of a plugin for the recipe's platform, or nil.
func (r Recipe) pinOf(name string) *plugin.Pin {
	for _, b := range r.pluginBuilds {
		if b.Pin != nil && b.Pin.Name() == name {
			return b.Pin
		}
	}
	return nil
}

// checkPinsSynced returns an error if this computer is missing a pinned build, other than those of the named plugins.
func (r Recipe) checkPinsSynced(except []string) error {
	for _, b := range r.pluginBuilds {
		if b.Pin != nil && b.Path == "" && !slices.Contains(except, b.Pin.Name()) {
			return b.Pin.NotSyncedError()
		}
	}
	return nil
}

// AllowedLosses adds the downgrades that the team's pins permit on a machine to those that the user allows. Each names the
// version that it replaces, because the machine may have another one by the time that an order runs.
func (r Recipe) AllowedLosses(installed artifact.Contents, byUser artifact.AllowedPluginLosses) artifact.AllowedPluginLosses {
	allowed := artifact.AllowedPluginLosses{Remove: byUser.Remove, Downgrade: slices.Clone(byUser.Downgrade)}
	for _, p := range installed.Plugins {
		if pin := r.pinOf(p.Name); pin != nil && p.Version != "" && pin.DowngradesFrom == p.Version {
			allowed.Downgrade = append(allowed.Downgrade, artifact.DowngradeFrom(p.Name, p.Version))
		}
	}
	return allowed
}

// availablePlugins lists the plugins that the stock artifact has from fleet artifact build --with, and then the installed plugins.
func (r Recipe) availablePlugins() []wire.MachinePlugin {
	all := slices.DeleteFunc(slices.Clone(r.stock.VendorPlugins), func(p wire.MachinePlugin) bool { return r.pinOf(p.Name) != nil })
	for _, b := range r.pluginBuilds {
		all = append(all, b.AsMachinePlugin())
	}
	return all
}

// RecipeWithAllPlugins returns the recipe with all plugins of this computer, except for the named ones.
func (c *Composer) RecipeWithAllPlugins(goos, goarch string, except ...string) (Recipe, error) {
	r, err := c.newRecipe(goos, goarch)
	if err != nil {
		return r, err
	}

	newest := map[string]wire.MachinePlugin{}
	for _, p := range r.availablePlugins() {
		if !slices.Contains(except, p.Name) && !artifact.IsNewerPluginVersion(newest[p.Name].Version, p.Version) {
			newest[p.Name] = p
		}
	}

	for _, name := range slices.Sorted(maps.Keys(newest)) {
		r.Plugins = append(r.Plugins, newest[name])
	}

	if len(r.Plugins) > wire.MaxPlugins && !r.isStock() {
		return r, fault.New(fault.Refused, "artifact_refused", "too many plugins for one machine: %d (limit %d)", len(r.Plugins), wire.MaxPlugins).
			WithHint("fleet plugin ls lists them, and fleet plugin rm removes one")
	}

	return r, r.checkPinsSynced(except)
}

// RecipeWithExactPlugins returns the recipe with the given plugins and no others. It fails if this computer lacks one of
// these builds, or one that the team has pinned.
func (c *Composer) RecipeWithExactPlugins(goos, goarch string, plugins []wire.MachinePlugin) (Recipe, error) {
	r, err := c.newRecipe(goos, goarch)
	if err != nil {
		return r, err
	}

	if err := r.checkPinsSynced(nil); err != nil {
		return r, err
	}

	available := r.availablePlugins()
	for _, wanted := range plugins {
		i := slices.IndexFunc(available, func(p wire.MachinePlugin) bool { return p.Name == wanted.Name && p.SHA256 == wanted.SHA256 })
		if i < 0 {
			return r, errMissingPlugin(wanted, artifact.Contents{Plugins: available}.Plugin(wanted.Name))
		}
		r.Plugins = append(r.Plugins, available[i])
	}

	return r, nil
}

func errMissingPlugin(wanted, other wire.MachinePlugin) error {
	here := "does not have it"
	if other.Name != "" {
		here = "has a different build, version " + other.Version
	}
	return fault.New(fault.Refused, artifact.CodePluginKept, "the machine has plugin %s, but this workstation %s", wanted, here)
}

func (r Recipe) isStock() bool { return slices.Equal(r.Plugins, r.stock.VendorPlugins) }

// Pack returns the artifact, which has no signature unless it is the stock artifact. That is enough to find out whether a
// machine has it.
func (r Recipe) Pack() (*artifact.Artifact, error) {
	if r.isStock() {
		return r.stock, nil
	}
	key := r.stock.ID
	for _, p := range r.Plugins {
		key += " " + p.Name + " " + p.SHA256
	}
	return r.composer.packedCache.get(key, r.packUncached)
}

func (r Recipe) packUncached() (*artifact.Artifact, error) {
	build, err := r.stock.UnpackInMemory()
	if err != nil {
		return nil, err
	}

	locked, err := lock.Parse(build.Files[artifact.Lock])
	if err != nil {
		return nil, fmt.Errorf("cannot add plugins to %s: %w", r.stock.ArchivePath, err)
	}

	for _, p := range r.stock.VendorPlugins {
		if !r.HasPlugin(p.Name) {
			delete(build.Files, artifact.PluginPrefix+p.Name)
			locked = locked.Without(artifact.PluginPrefix + p.Name)
		}
	}

	for _, b := range r.pluginBuilds {
		if !slices.Contains(r.Plugins, b.AsMachinePlugin()) {
			continue
		}
		if build.Files[b.LockEntry.FileName], err = r.composer.PluginCatalog.ReadVerifiedBuild(b); err != nil {
			return nil, err
		}
		locked = locked.With(b.LockEntry)
	}

	if build.Files[artifact.Lock], err = locked.Encode(); err != nil {
		return nil, err
	}

	return build.Pack()
}

// PackAndSign returns the signed artifact. The stock artifact needs no key.
func (r Recipe) PackAndSign() (*artifact.Artifact, error) {
	packed, err := r.Pack()
	if err != nil || r.isStock() {
		return packed, err
	}

	return r.composer.signedCache.get(packed.ID, func() (*artifact.Artifact, error) {
		key, release, err := r.composer.SigningKey()
		if f := fault.Of(err); f != nil {
			return nil, fault.New(f.ExitStatus, f.Code, "agent version %s must be signed with your key: %s", r.Contents, f.Msg).WithHint("%s", f.Hint)
		}
		defer release()
		return packed.SignedWith(key)
	})
}
