package server

import (
	"net"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/machine"
)

// Options are the settings of planed serve, checked and with defaults filled in.
type Options struct {
	Dir             string
	Replica         string // name of this process among the replicas
	DSNFile         string // empty if the directory decides where the store is
	Plane           datadir.Plane
	Listen          []string
	MTLSListen      string
	MTLSURL         string
	CertificateLife time.Duration
	MetricsListen   string
	Policy          machine.Policy
	CheckRate       int // target, in checks per second; 0: the interval is fixed
	CertFile        string
	KeyFile         string
	KeepConnections int64
	DrainDelay      time.Duration
	GateFile        string
	GateSecondary   string
	RequireTouch    bool
	AuditSink       string
	Notify          string // path of the notification program; empty: none
	Version         string
	Log             hclog.Logger

	kept map[string]net.Listener // the sockets of a paused plane, by address
}
