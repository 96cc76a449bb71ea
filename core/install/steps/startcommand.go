package steps

import "context"

// StartCommand asks the service manager's plugin for the command that starts the service. agentd needs it if the
// service record has none, as with a system service that an older version has registered.
func (l Local) StartCommand(ctx context.Context) ([]string, error) {
	inst, err := l.findInstallation(ctx, l.newProgress().setup)
	if err != nil {
		return nil, err
	}

	record, err := inst.ReadRecord(ctx)
	if err != nil || record == nil {
		return nil, err
	}

	inst.UseRecord(record)
	defer inst.StopManager()

	if err := inst.startManager(ctx); err != nil {
		return nil, err
	}

	rendered, err := inst.AgentService().Render(ctx)
	return rendered.StartArgv, err
}
