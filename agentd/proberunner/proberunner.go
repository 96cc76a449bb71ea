// Package proberunner is the program agentd-probes, which runs the probe plugins on
// an installed machine. agentd starts it every few minutes and reads the JSON
// document that it prints. The agent itself therefore needs no gRPC, and a faulty
// probe cannot harm it.
//
// The program runs only plugins that are next to its own executable and are listed in the plugins.lock there. It
// runs one probe after another. Each probe has a deadline, and there is another deadline for all probes
// together. A probe that fails is reported and does not stop the others.
//
// The package must know nothing about the plane, credentials or sessions.
package proberunner

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/sdk"
)

// maxDocumentBytes is the size limit for a document in the data directory, in bytes.
const maxDocumentBytes = 64 << 10

// options are the command-line flags.
type options struct {
	dataDir      string
	json         bool
	totalTimeout time.Duration
	probeTimeout time.Duration
}

// BuiltInProbes holds the probes that are part of this program, by name.
type BuiltInProbes map[string]sdk.Probe

// Main runs the program and returns its exit code. The code is 0 if the document was
// printed, even if the probes found problems.
func Main(args []string, version string, builtIn BuiltInProbes, stdout, stderr io.Writer) int {
	stdout, stderr = printable.NewWriter(stdout), printable.NewWriter(stderr) // escape control characters, because some of the text comes from plugins
	var o options
	f := flag.NewFlagSet("agentd-probes", flag.ContinueOnError)
	f.SetOutput(stderr)
	f.StringVar(&o.dataDir, "data", "", "absolute path of the agent's data `directory`")
	f.BoolVar(&o.json, "json", false, "print the fleet.findings/v1 document")
	f.DurationVar(&o.totalTimeout, "timeout", 45*time.Second, "time limit for all probes together")
	f.DurationVar(&o.probeTimeout, "probe-timeout", 15*time.Second, "time limit for one probe")

	show := f.Bool("version", false, "print the version")
	if err := f.Parse(args[1:]); err != nil {
		return 2
	}

	if *show {
		fmt.Fprintf(stdout, "agentd-probes %s\n", version)
		return 0
	}

	if f.NArg() > 0 || !filepath.IsAbs(o.dataDir) || o.totalTimeout <= 0 || o.probeTimeout <= 0 {
		fmt.Fprintln(stderr, "agentd-probes: usage: agentd-probes --data DIR [--json] [--timeout D] [--probe-timeout D]")
		return 2
	}

	if err := run(o, version, builtIn, stdout, stderr); err != nil {
		fmt.Fprintf(stderr, "agentd-probes: %s\n", err)
		return 1
	}

	return 0
}

func run(o options, version string, builtIn BuiltInProbes, stdout, stderr io.Writer) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	ctx, cancel := context.WithTimeout(ctx, o.totalTimeout)
	defer cancel()

	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot find the plugins: %w", err)
	}

	facts, runBase, err := gatherFacts(o.dataDir)
	if err != nil {
		return err
	}

	if !plugin.FitsSocketBaseLimit(runBase) {
		runBase = "/tmp/fleet-probes-" + strconv.Itoa(os.Geteuid())
		defer os.Remove(runBase) // fails harmlessly if another process still has files there
	}

	c := plugin.MachineCatalog(exe, runBase)
	c.FleetVersion = version
	c.VerifiedCopyDir = filepath.Join(o.dataDir, plugin.CacheDirName)
	c.Log = hclog.New(&hclog.LoggerOptions{Name: "agentd-probes", Level: hclog.Info, Output: stderr, DisableTime: true})
	c.PluginStderr = plugin.StderrLog{AgentDataDir: o.dataDir}

	doc, err := RunProbes(ctx, c, builtIn, &localhost.Host{HostFacts: facts}, o.probeTimeout)
	if err != nil {
		return err
	}
	if !o.json {
		return printFindings(stdout, doc)
	}

	return json.NewEncoder(stdout).Encode(doc)
}

// legacyServiceNeeds supplies default values for old service records, which lack the PersistenceNeeds field. New service managers
// do not have to be added here.
var legacyServiceNeeds = map[string][]string{
	"systemd": {sdk.NeedLinger},
	"launchd": {sdk.NeedFirstLogin},
	"plain":   {sdk.NeedBackground, sdk.NeedCrontab},
}

// gatherFacts builds the sdk.Facts that the probes receive. It queries the system and reads the JSON documents in the
// data directory. A missing document is ignored. An unreadable document is an error, because the probes would
// otherwise overlook problems. The second result is the agent's runtime directory, or "" if it does not exist.
func gatherFacts(data string) (sdk.Facts, string, error) {
	f, err := localhost.GatherFacts()
	if err != nil {
		return f, "", err
	}

	f.DataDir = data
	var service wire.ServiceRecord
	if err := readDocument(filepath.Join(data, agentpath.ServiceFile), wire.SchemaService, &service.Schema, &service); err != nil {
		return f, "", err
	}

	f.Scope, f.ServiceManager, f.ServiceNeeds = sdk.Scope(service.InstallScope), service.Manager, service.PersistenceNeeds
	if f.ServiceNeeds == nil {
		f.ServiceNeeds = legacyServiceNeeds[service.Manager]
	}
	if service.Account != "" {
		f.User = service.Account
	}

	var known wire.AgentFacts
	if err := readDocument(filepath.Join(data, agentpath.ProbeFactsFile), wire.SchemaAgentFacts, &known.Schema, &known); err != nil {
		return f, "", err
	}

	f.CredentialWriteError = known.CredentialWriteError
	if known.ClockOffsetMS != nil {
		// The document stores the plane's clock minus the machine's clock. Negate that value, because ClockOffset is
		// the machine's clock minus the plane's.
		d := time.Duration(min(max(-*known.ClockOffsetMS, -1e12), 1e12) * float64(time.Millisecond))
		f.ClockOffset = &d
	}

	// Put the plugins' sockets in the runtime directory, which other accounts cannot access.
	base := ""
	if st, err := os.Lstat(service.RuntimeDir); err == nil && st.IsDir() {
		base = service.RuntimeDir
	}

	return f, base, nil
}

// readDocument decodes the JSON document at path into v. A missing document is not an error, but a schema other than
// `want` is. `schema` must point to v's schema field.
func readDocument(path, want string, schema *string, v any) error {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	if err := json.NewDecoder(io.LimitReader(file, maxDocumentBytes)).Decode(v); err != nil {
		return fmt.Errorf("cannot read %s: %w", path, err)
	}
	if *schema != want {
		return fmt.Errorf("cannot read %s: schema is %q, not %q", path, *schema, want)
	}

	return nil
}

// RunProbes runs every probe in the catalog once. If a probe cannot run, the result contains the reason, because
// a machine must not look ready if one of its probes did not run.
func RunProbes(ctx context.Context, c *plugin.Catalog, builtIn BuiltInProbes, h sdk.Host, probeTimeout time.Duration) (wire.ProbeResults, error) {
	doc := wire.ProbeResults{Schema: wire.SchemaFindings, Probes: []wire.ProbeResult{}}
	found, _, err := c.Discover()
	if err != nil {
		return doc, err
	}

	for _, f := range found {
		if f.Kind != sdk.KindProbe || f.State == plugin.StateShadowed {
			continue
		}

		p := wire.ProbeResult{Name: f.Name, Findings: []wire.Blocker{}}
		got, err := runProbe(ctx, c, f, builtIn[f.Name], h, probeTimeout)
		if err != nil {
			p.Error = err.Error()
		} else {
			p.OK = true
			for _, g := range got {
				p.Findings = append(p.Findings, wire.Blocker{
					Code: g.Code, Severity: string(g.Severity), Detail: g.Detail, Remedy: g.Remedy,
				})
			}
		}

		doc.Probes = append(doc.Probes, p)
	}

	if len(doc.Probes) == 0 {
		return doc, errors.New("no probe plugin found in the executable's directory")
	}

	return doc, nil
}

// runProbe runs a probe. builtIn is this program's probe of the same name, or nil. If the plugin is a link to this program,
// the probe runs in this process, because a second process would cost several times as much as the probe.
func runProbe(ctx context.Context, c *plugin.Catalog, f plugin.Candidate, builtIn sdk.Probe, h sdk.Host, probeTimeout time.Duration) ([]sdk.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	if builtIn != nil && f.State == plugin.StateTaken && isThisProgram(f.Path) {
		if err := c.VerifyHash(f); err != nil {
			return nil, err
		}
		return runBuiltIn(ctx, builtIn, h)
	}

	p, err := c.LaunchProbe(ctx, f.Name)
	if err != nil {
		return nil, err
	}
	defer p.Close()
	return p.Probe(ctx, h)
}

func isThisProgram(path string) bool {
	exe, err := os.Executable()
	if err != nil {
		return false
	}
	running, runningErr := os.Stat(exe)
	file, fileErr := os.Stat(path)
	return runningErr == nil && fileErr == nil && os.SameFile(running, file)
}

// runBuiltIn runs a probe in this process. It gives up when ctx ends, because a dead file system can block
// the probe for ever.
func runBuiltIn(ctx context.Context, probe sdk.Probe, h sdk.Host) ([]sdk.Finding, error) {
	type result struct {
		found []sdk.Finding
		err   error
	}

	done := make(chan result, 1)
	go func() { // this goroutine ends with the probe, or with the process
		found, err := probe.Probe(ctx, h)
		done <- result{found, err}
	}()

	select {
	case r := <-done:
		return r.found, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("the probe did not finish in time: %w", ctx.Err())
	}
}

// printFindings writes the findings as human-readable text.
func printFindings(w io.Writer, doc wire.ProbeResults) error {
	for _, p := range doc.Probes {
		if !p.OK {
			if _, err := fmt.Fprintf(w, "%s: failed: %s\n", p.Name, strings.ReplaceAll(p.Error, "\n", "\n  ")); err != nil {
				return err
			}
			continue
		}

		if len(p.Findings) == 0 {
			if _, err := fmt.Fprintf(w, "%s: no findings\n", p.Name); err != nil {
				return err
			}
		}

		for _, f := range p.Findings {
			if _, err := fmt.Fprintf(w, "%s: %s (%s): %s\n  %s\n", p.Name, f.Code, f.Severity, f.Detail, f.Remedy); err != nil {
				return err
			}
		}
	}

	return nil
}
