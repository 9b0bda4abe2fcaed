// Package linearizability records a history against a real cluster while leaders are killed and
// paused, and checks it with Porcupine. It contains only tests.
package linearizability
