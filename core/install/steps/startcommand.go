package steps

import "context"

// ServiceStartCommand asks the service manager's plugin for the command that starts the service. agentd needs it if the
// service record has none, as with a system service that an older version has registered.
func (l LocalMaintainer) ServiceStartCommand(ctx context.Context) ([]string, error) {
	inst, err := l.findInstallation(ctx, l.newStepRunner().deps)
	if err != nil {
		return nil, err
	}

	record, err := inst.ReadServiceRecord(ctx)
	if err != nil || record == nil {
		return nil, err
	}

	inst.SetServiceRecord(record)
	defer inst.CloseManagerPlugin()

	if err := inst.ensureManagerPlugin(ctx); err != nil {
		return nil, err
	}

	rendered, err := inst.AgentService().Render(ctx)
	return rendered.StartArgv, err
}
