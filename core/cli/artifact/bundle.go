package artifact

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/keyring"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/team"
)

type bundleOptions struct {
	goos, goarch string
	outFile      string
	signersFile  string
	imageName    string
	signKeyFile  string
}

func bundleCommand(b installenv.Build) *command.Command {
	opts := new(bundleOptions)
	return &command.Command{
		Name:    "bundle",
		Summary: "write one file that enrolls or updates a machine without SSH",
		Help: `The file is a shell archive that contains the agent, your plane's URL and pin, and public keys.
It contains no secrets and works for any number of machines. The command prints the file's
SHA-256 in sha256sum format. The agent includes the probes and service managers that you or your team added
with fleet plugin install, in which case your key signs it.

Copy the file to the machine, verify its SHA-256 there, and run sh fleet-join.sh. The machine
shows a code to pass to fleet approve. If the agent is already installed, agentd update
fleet-join.sh updates it.

To add one machine without a code, use fleet admit instead. With --image, this command is the same as fleet image build.`,
		Flags: opts.flags().With(
			command.String(&opts.imageName, "image", "", "write the file for the disk image `NAME`, whose copies wait for approval"),
			command.String(&opts.signersFile, "signers", "",
				"`FILE` with the public keys whose signatures a new machine accepts (default: your team's keys, or your login key)"),
		),
		Run: factory.AdaptRun(installenv.WithEnv(b, opts.run)),
	}
}

// flags returns the flags that fleet artifact bundle shares with fleet image build.
func (opts *bundleOptions) flags() command.Flags {
	return command.JSONFlags(false).With(
		command.String(&opts.goos, "os", "linux", "`GOOS` of the machine: linux or darwin"),
		command.String(&opts.goarch, "arch", "amd64", "`GOARCH` of the machine: amd64, arm64 or arm"),
		command.String(&opts.outFile, "out", "fleet-join.sh", "`FILE` to write"),
		keyring.SignKeyFlag(&opts.signKeyFile),
	)
}

const schemaBundle = "fleet.artifact-bundle/v1"

// bundleDoc is the JSON document with the schema fleet.artifact-bundle/v1.
type bundleDoc struct {
	Schema       string `json:"schema"`
	File         string `json:"file"`            // the path of the file that was written
	SHA256       string `json:"sha256"`          // hash of the bundle file
	AgentVersion string `json:"version"`         // the version of the agent in the file
	OS           string `json:"os"`              // the operating system, as in GOOS
	Arch         string `json:"arch"`            // the CPU architecture, as in GOARCH
	PlaneURL     string `json:"plane"`           // the plane's URL
	CAPin        string `json:"ca_pin"`          // the pin of the plane's root certificate
	Image        string `json:"image,omitempty"` // the name of the disk image that the file is for
}

func (opts *bundleOptions) run(ctx context.Context, e *installenv.Env, c *factory.Call) error {
	out := opts.outFile
	st, statErr := os.Lstat(out)
	isSpecial := statErr == nil && !st.Mode().IsRegular()
	if out == "" || out == "-" || isSpecial {
		return fault.Usagef("--out must name a regular file, not %q", out)
	}

	p, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	if err := opts.checkImageFlags(p); err != nil {
		return err
	}

	e.ArtifactSignKeyFile = opts.signKeyFile
	b, err := e.BuildBundle(ctx, p, installenv.BundleSpec{OS: opts.goos, Arch: opts.goarch, OrderSignersFile: opts.signersFile})
	if err != nil {
		return err
	}

	mode := os.FileMode(0o644)
	if opts.imageName != "" {
		mode = 0o600
		if err := addImageSecretsAndRecord(ctx, c, p, opts.imageName, &b); err != nil {
			return err
		}
		build := localstate.ImageBuild{OS: opts.goos, Arch: opts.goarch, OutFileName: filepath.Base(out)}
		if err := p.Admissions().SaveImageBuild(opts.imageName, build); err != nil {
			return err
		}
	}

	content, err := b.Encode()
	if err != nil {
		return err
	}

	replaces := localstate.Exists(out)
	if err := durable.WriteFile(out, content, mode); err != nil {
		return fmt.Errorf("cannot write the bundle: %w", err)
	}
	if replaces && !c.WantsJSON() {
		c.Notef("overwrote the existing %s", out)
	}

	m := b.Artifact.Manifest
	doc := bundleDoc{schemaBundle, out, fmt.Sprintf("%x", sha256.Sum256(content)), m.Version, m.OS, m.Arch, b.PlaneURL, b.PlaneRootPin, opts.imageName}
	return c.PrintResult(doc, nil, func() error {
		c.Notef("agent    %s for %s/%s\nplane    %s\nsigners  %s",
			b.Artifact.Contents(), m.OS, m.Arch, b.PlaneURL, signerfile.DescribeFingerprints(b.OrderAndStatementSigners))
		if opts.imageName == "" {
			c.Notef("Copy the file to the machine, verify its SHA-256 there, and run it with sh.")
		} else {
			c.Notef("recorded the image %s in %s%s", opts.imageName, p.Team().Dir, team.TextIfGit(p.Team(), "; commit the change to share it with your team"))
			c.Notef("Keep this file secret. In the image, run as root: %s", command.Quote("sh", filepath.Base(out), "--at-boot"))
		}
		_, err := c.Stdout.Printf("%s  %s\n", doc.SHA256, out)
		return err
	})
}
