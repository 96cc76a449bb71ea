package artifact

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/firstparty"
	"fleet.example/fleet/plugins/sdk"
)

type buildOptions struct {
	programsDir       string
	goos, goarch      string
	version           string
	outDir            string
	vendorPluginPaths []string
	signKeyFile       string
	packsServer       bool
}

func buildCommand(b installenv.Build) *command.Command {
	opts := new(buildOptions)
	return &command.Command{
		Name:       "build",
		SkipsSetup: true,
		ArgsUsage:  "DIR",
		Summary:    "pack the programs in DIR into a signed artifact",
		Help:       "DIR must contain agentd, agentd-shim and fleet-plugins, built for one platform. If it contains a THIRD_PARTY_NOTICES file, that is packed too.",
		MinArgs:    1,
		MaxArgs:    1,
		Positional: []*string{&opts.programsDir},
		Flags: command.JSONFlags(false).With(
			command.String(&opts.goos, "os", "", "`GOOS` of the programs: linux or darwin").Required(),
			command.String(&opts.goarch, "arch", "", "`GOARCH` of the programs: amd64, arm64 or arm").Required(),
			command.String(&opts.version, "as", b.Version, "`VERSION` of the artifact"),
			command.String(&opts.outDir, "out", "artifacts", "`DIR` to write to"),
			command.Strings(&opts.vendorPluginPaths, "with", "add the vendor's probe or service manager plugin in `FILE`; may be given more than once"),
			command.Bool(&opts.packsServer, "server", "pack planed and depotd instead, for fleet setup"),
			command.String(&opts.signKeyFile, "sign-key", "", "sign with the private key `FILE`").Env("FLEET_SIGN_KEY").Required(),
		),
		Run: factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return opts.run(ctx, b, c) }),
	}
}

func (opts *buildOptions) run(ctx context.Context, b installenv.Build, c *factory.Call) error {
	if !artifact.SupportedPlatform(opts.goos, opts.goarch) {
		return artifact.UnsupportedError(opts.goos + "/" + opts.goarch)
	}
	if opts.packsServer && len(opts.vendorPluginPaths) > 0 {
		return fault.Usagef("cannot use --with with --server")
	}

	signer, err := artifact.LoadSignKey(opts.signKeyFile)
	if err != nil {
		return err
	}

	build := artifact.Build{OS: opts.goos, Arch: opts.goarch, Version: opts.version, OutDir: opts.outDir}
	if opts.packsServer {
		build.Kind = artifact.ForServer
	}

	if build.Files, err = opts.readFiles(build.Kind); err != nil {
		return err
	}

	if !opts.packsServer {
		if build.Symlinks, err = opts.addPluginLockFile(ctx, b, c, build.Files); err != nil {
			return err
		}
	}

	id, err := build.PackSignAndWrite(signer)
	if err != nil {
		return err
	}

	base := filepath.Join(opts.outDir, build.Kind.BaseName(opts.goos, opts.goarch))
	if c.WantsJSON() {
		return c.PrintJSON(builtDoc{schemaBuilt, id, base + ".json"})
	}

	c.Stdout.Printf("%s.json  %s\n", base, id)
	return nil
}

// readFiles returns the programs, the vendors' plugins and the notices by name.
func (opts *buildOptions) readFiles(kind artifact.Kind) (map[string][]byte, error) {
	var paths []string
	for _, name := range kind.RequiredPrograms() {
		paths = append(paths, filepath.Join(opts.programsDir, name))
	}

	notices := filepath.Join(opts.programsDir, artifact.Notices)
	if _, err := os.Lstat(notices); err == nil {
		paths = append(paths, notices)
	}

	files := map[string][]byte{}
	for _, path := range append(paths, opts.vendorPluginPaths...) {
		content, err := artifact.ReadFileLimited(path, math.MaxInt32)
		if err != nil {
			return nil, fmt.Errorf("cannot pack artifact: %w", err)
		}
		files[filepath.Base(path)] = content
	}

	return files, nil
}

// addPluginLockFile adds the plugins' lock file to files, and returns the artifact's links.
func (opts *buildOptions) addPluginLockFile(ctx context.Context, b installenv.Build, c *factory.Call, files map[string][]byte) (map[string]string, error) {
	// Work on a copy, because a build may still be writing to DIR.
	tmp, err := os.MkdirTemp("", "fleet-artifact-")
	if err != nil {
		return nil, err
	}
	defer rmtree.Remove(tmp)

	for name, content := range files {
		if err := os.WriteFile(filepath.Join(tmp, name), content, 0o755); err != nil {
			return nil, err
		}
	}

	describe := func(ctx context.Context, path string) (sdk.Description, string, error) {
		e, err := installenv.New(b, c)
		if err != nil {
			return sdk.Description{}, "", err
		}
		return e.PluginCatalog.DescribeAndHash(ctx, path)
	}

	links, err := writePluginLockAndLinks(ctx, tmp, opts.version, opts.goos+"/"+opts.goarch, opts.vendorPluginPaths, files, describe)
	if err != nil {
		return nil, err
	}

	files[artifact.Lock], err = os.ReadFile(filepath.Join(tmp, artifact.Lock))
	return links, err
}

const schemaBuilt = "fleet.artifact-built/v1"

// builtDoc is the JSON document with the schema fleet.artifact-built/v1.
type builtDoc struct {
	Schema       string `json:"schema"`
	ID           string `json:"id"`       // the artifact's content hash
	ManifestPath string `json:"manifest"` // the path of the manifest
}

// runsOnMachines reports whether a plugin runs on machines. Transport plugins run only on
// workstations.
func runsOnMachines(d sdk.Description) bool { return d.Kind != sdk.KindTransport }

// writePluginLockAndLinks creates symbolic links and a lock file for the first-party plugins in dir. It then adds the vendor
// plugins to the lock file. It returns the symbolic links as a map from name to target.
func writePluginLockAndLinks(ctx context.Context, dir, version, platform string, vendors []string,
	files map[string][]byte, describe describeFunc) (map[string]string, error) {
	own := slices.DeleteFunc(firstparty.Descriptions(version), func(d sdk.Description) bool { return !runsOnMachines(d) })
	if err := lock.LinkAndLockPlugins(dir, firstparty.Program, own); err != nil {
		return nil, err
	}

	path := filepath.Join(dir, lock.FileName)
	l, err := lock.Read(path)
	if err != nil {
		return nil, err
	}

	for _, v := range vendors {
		entry, err := vendorPluginLockEntry(ctx, describe, v, platform, files[filepath.Base(v)])
		if err != nil {
			return nil, err
		}
		if _, taken := l.Get(entry.FileName); taken {
			return nil, fault.Usagef("--with %s: the artifact already has a plugin with this name", v)
		}
		l = l.With(entry)
	}

	if err := lock.Write(path, l); err != nil {
		return nil, err
	}

	links := map[string]string{artifact.Probes: artifact.Plugins}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		if e.Type()&fs.ModeSymlink == 0 {
			continue
		}
		to, err := os.Readlink(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		links[e.Name()] = filepath.Base(to)
	}

	return links, nil
}

// describeFunc is the type of a function that runs a plugin to get its description and SHA-256 hash.
type describeFunc func(ctx context.Context, path string) (sdk.Description, string, error)

// vendorPluginLockEntry returns the lock file entry for a vendor plugin. "content" holds the plugin's executable. To
// get the description, vendorPluginLockEntry runs the plugin with time and output limits. If the plugin is built for
// another platform, the description is read from PATH.describe.json instead.
func vendorPluginLockEntry(ctx context.Context, describe describeFunc, path, platform string, content []byte) (lock.Entry, error) {
	hash := sha256.Sum256(content)
	e := lock.Entry{FileName: filepath.Base(path), SHA256: hex.EncodeToString(hash[:])}
	if platform == runtime.GOOS+"/"+runtime.GOARCH {
		d, sum, err := describe(ctx, path)
		if err != nil {
			return e, err
		}
		if sum != e.SHA256 {
			return e, fault.New(fault.Failure, fault.CodeFailure, "cannot pack artifact: %s changed during the build", path)
		}
		e.Description = d
	} else {
		b, err := os.ReadFile(path + ".describe.json")
		if err != nil {
			return e, fault.New(fault.Usage, "no_description", "%s is built for %s, so fleet cannot run it here to get its description", path, platform).
				WithHint("run it on that platform with the argument describe, and save the output as %s.describe.json", path)
		}
		if e.Description, err = sdk.ParseDescription(b); err != nil {
			return e, fmt.Errorf("cannot pack artifact: %s: %w", path, err)
		}
	}

	if d := e.Description; !runsOnMachines(d) || d.FileName() != e.FileName {
		return e, fault.Usagef("the plugin in %s reports its name as %s; --with accepts only probes and service managers whose file name matches their reported name", path, d.FileName())
	}

	return e, nil
}
