package osservice

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// serviceName is the name of the agent's service, without a suffix.
const serviceName = "fleet-agent"

// startTimeout and stopTimeout are the time limits for starting and stopping the agent.
const (
	startTimeout = 30 * time.Second
	stopTimeout  = 20 * time.Second
)

// AgentSpec describes the service of an installation.
func AgentSpec(d agentpath.Dirs, scope, account string) sdk.Spec {
	return sdk.Spec{Name: serviceName, Scope: sdk.Scope(scope), User: account,
		Argv:    []string{path.Join(d.Data, agentpath.CurrentLink, "agentd"), "run", "--data", d.Data, "--runtime", d.Runtime},
		DataDir: d.Data, RuntimeDir: d.Runtime, LogFile: path.Join(d.Data, agentpath.ServiceLogFile),
		Latch: path.Join(d.Data, agentpath.StopLatchFile), StartTimeout: startTimeout, StopTimeout: stopTimeout}
}

// NewRecord builds the service record, which says how the service was registered. Register saves the record in the
// data directory for agentd and its probes.
func NewRecord(s sdk.Spec, manager sdk.Description, found sdk.Detection, r sdk.Rendered) wire.ServiceRecord {
	needs := append([]string{}, manager.Needs...)
	if found.Linger && !slices.Contains(needs, sdk.NeedLinger) {
		needs = append(needs, sdk.NeedLinger)
	}
	return wire.ServiceRecord{Schema: wire.SchemaService, InstallScope: string(s.Scope), Manager: manager.Name, Unit: r.Unit, Account: s.User,
		DataDir: s.DataDir, RuntimeDir: s.RuntimeDir, StartCommand: r.StartArgv, StopCommand: r.StopArgv, RestartCommand: r.RestartArgv,
		StayIdleWhenStopped: !found.LatchAware, PersistenceNeeds: needs}
}

// ErrDamagedRecord means that ReadRecord cannot parse the file.
var ErrDamagedRecord = errors.New("the service record is damaged")

// ReadRecord reads the service record in a data directory. It returns nil if there is
// none.
func ReadRecord(ctx context.Context, h sdk.Host, dataDir string) (*wire.ServiceRecord, error) {
	file := path.Join(dataDir, agentpath.ServiceFile)
	b, _, err := h.ReadFile(ctx, file, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var rec wire.ServiceRecord
	if err := json.Unmarshal(b, &rec); err != nil {
		return nil, fmt.Errorf("cannot read %s: %w: %w", file, ErrDamagedRecord, err)
	}

	return &rec, nil
}
