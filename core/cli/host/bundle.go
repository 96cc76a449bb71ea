package host

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"slices"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/durable"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
)

const schemaBundle = "fleet.artifact-bundle/v1"

// bundleDoc is the JSON document with the schema fleet.artifact-bundle/v1.
type bundleDoc struct {
	Schema  string `json:"schema"`
	File    string `json:"file"`
	SHA256  string `json:"sha256"` // hash of the bundle file
	Version string `json:"version"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
	Plane   string `json:"plane"`
	CAPin   string `json:"ca_pin"`
}

func runArtifactBundle(ctx context.Context, e *env, c *command.Call) error {
	out := c.String("out")
	if st, err := os.Lstat(out); out == "" || out == "-" || err == nil && !st.Mode().IsRegular() {
		return fault.Usagef("--out must name a regular file, not %q", out)
	}
	p, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}
	b := artifact.Bundle{PlaneURL: p.URL()}
	if b.Signers, err = bundleSigners(c, p); err != nil {
		return err
	}
	if b.ArtifactSigners, err = e.signers(); err != nil {
		return err
	}
	if b.Artifact, err = artifact.Find(e.artifactDirs(), c.String("os"), c.String("arch"), b.ArtifactSigners); err != nil {
		return err
	}
	if b.Pin, err = currentPin(ctx, p.URL(), p.RootsPEM()); err != nil {
		return err
	}
	content, err := b.Encode()
	if err != nil {
		return err
	}
	if err := durable.WriteFile(out, content, 0o644); err != nil {
		return fmt.Errorf("cannot write the bundle: %w", err)
	}
	m := b.Artifact.Manifest
	doc := bundleDoc{schemaBundle, out, fmt.Sprintf("%x", sha256.Sum256(content)), m.Version, m.OS, m.Arch, b.PlaneURL, b.Pin}
	return c.Show(doc, nil, func() error {
		c.Notef("agent    %s for %s/%s\nplane    %s\nsigners  %s", m.Version, m.OS, m.Arch, b.PlaneURL, b.Signers)
		c.Notef("Copy the file to the machine, compare its SHA-256 there, and run it with sh.")
		_, err := c.Stdout.Printf("%s  %s\n", doc.SHA256, out)
		return err
	})
}

// bundleSigners returns the keys in --signers, or else the key with which the person logged in.
func bundleSigners(c *command.Call, p *operator.Plane) (artifact.Signers, error) {
	keys := []byte(p.PublicKey())
	if file := c.String("signers"); file != "" {
		var err error
		if keys, err = readSigners(file); err != nil {
			return nil, err
		}
	}
	if len(keys) == 0 {
		return nil, fault.Usagef("this computer has not stored your public login key").WithHint("log in again, or name the signers with --signers FILE")
	}
	return artifact.ParseSigners(keys)
}

// currentPin returns the pin of the plane's root certificate, or "" if the plane uses a publicly trusted
// certificate. If this computer trusts several roots, as it does after a rotation, currentPin connects to the
// plane to find out which one is in use.
func currentPin(ctx context.Context, url, rootsPEM string) (_ string, err error) {
	var pins []string
	for block, rest := pem.Decode([]byte(rootsPEM)); block != nil; block, rest = pem.Decode(rest) {
		root, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return "", fmt.Errorf("cannot read the plane's stored root certificate: %w", err)
		}
		pins = append(pins, fmt.Sprintf("sha256:%x", sha256.Sum256(root.RawSubjectPublicKeyInfo)))
	}
	if len(pins) == 1 {
		return pins[0], nil
	}
	for _, pin := range slices.Backward(pins) {
		if _, err = planeclient.VerifyPin(ctx, url, pin); err == nil {
			return pin, nil
		}
	}
	return "", err
}
