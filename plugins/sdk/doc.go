// Package sdk is the only fleet package that a plugin needs to import.
//
// A plugin is a program with the name fleet-KIND-NAME that implements one
// interface: ServiceManager, Probe or Transport. Its main function is one call:
//
//	func main() { sdk.ServeProbe(description, probe{}) }
//
// This call answers `NAME describe` and `NAME --version`. If fleet started the program, the call
// serves the interface until fleet closes the connection. In this documentation, "the host"
// is the fleet process that started the plugin. The interface Host is something else: it
// gives a plugin access to a machine.
//
// The SDK uses standard input and standard output, so a plugin must not read or write them. A
// plugin logs through Logger. When the host exits for any reason, the SDK ends the plugin's
// process group and removes its sockets.
//
// A service manager or probe accesses a machine only through the interface Host. Private
// keys, trust decisions and credentials stay in the host process. A plugin cannot reach them.
//
// Package conformance tests a plugin. `fleet plugin test PATH` runs these tests.
//
// The package must not import any other part of fleet.
package sdk
