package install

import "context"

// StartCommand asks the service manager's plugin for the command that starts the service. agentd needs it if the
// service record has none, as with a system service that an older version has registered.
func (l Local) StartCommand(ctx context.Context) ([]string, error) {
	inst, err := l.find(ctx, l.newProgress().env)
	if err != nil {
		return nil, err
	}
	record, err := inst.readRecord(ctx)
	if err != nil || record == nil {
		return nil, err
	}
	inst.useRecord(record)
	defer inst.stopManager()
	if err := inst.startManager(ctx); err != nil {
		return nil, err
	}
	s := inst.agentService()
	facts, err := s.Host.Facts(ctx)
	if err != nil {
		return nil, err
	}
	rendered, err := s.Manager.Render(ctx, facts, s.Spec)
	return rendered.StartArgv, err
}
