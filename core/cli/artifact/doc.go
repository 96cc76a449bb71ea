// Package artifact has fleet artifact, which builds, signs and verifies what is installed on machines.
package artifact
