// Package osservice describes the installed agent as a service and registers it, with a service manager plugin.
//
// A registration can be interrupted and repeated. Each file is written completely or not
// at all, the service record is written before the service is enabled, and a file that
// already has the right content is not written again.
//
// The package must know nothing about the plane or credentials.
package osservice
