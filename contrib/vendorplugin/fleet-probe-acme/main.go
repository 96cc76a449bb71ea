// Command fleet-probe-acme is a template for a vendor's plugin. On machines that have /etc/acme, this
// probe reports a blocker while Acme's licence file is missing or empty. Copy and rename the directory,
// and change what the probe checks.
//
//	go build -o fleet-probe-acme .
//	./fleet-probe-acme describe
//	fleet plugin test ./fleet-probe-acme
//	fleet plugin install ./fleet-probe-acme
//
// It imports only the SDK from fleet. For other kinds of plugins, see fleet's own service
// managers, for example plugins/service/plain.
package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"fleet.example/fleet/plugins/sdk"
)

const (
	product = "/etc/acme" // exists only on machines that run Acme's product
	licence = product + "/licence"
)

func main() {
	sdk.ServeProbe(sdk.Description{
		Name: "acme", Version: "1.0.0", Targets: []string{"linux"},
		Summary: "looks for Acme's licence",
		// A probe also runs before an install, possibly before the host key is confirmed. The
		// commands that it runs at that time must be listed in Commands. This probe runs none.
	}, probe{})
}

// probe has no state, because one process serves many machines.
type probe struct{}

// Codes lists all codes that Probe can return. The part before the dot is the vendor.
func (probe) Codes() []string { return []string{"acme.licence_missing"} }

// Probe returns all current findings. A code that is missing in the result counts as
// resolved, so Probe must return an error if it cannot check.
func (probe) Probe(ctx context.Context, h sdk.Host) ([]sdk.Finding, error) {
	// Every machine gets every probe, so stay silent on those that have nothing to do with Acme.
	if ours, err := sdk.Exists(ctx, h, product); !ours {
		return nil, err
	}

	info, err := h.Stat(ctx, licence)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return []sdk.Finding{missing(licence + " is missing")}, nil
	case err != nil:
		return nil, fmt.Errorf("cannot check %s: %w", licence, err)
	case info.Size == 0:
		return []sdk.Finding{missing(licence + " is empty")}, nil
	}
	return nil, nil
}

func missing(detail string) sdk.Finding {
	return sdk.Finding{
		Code: "acme.licence_missing", Severity: sdk.SeverityBlock, Detail: detail,
		Remedy: "copy the licence that Acme sent you to " + licence,
	}
}
