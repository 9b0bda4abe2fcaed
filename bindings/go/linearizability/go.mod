module github.com/ticketing-lock/ticketing/bindings/go/linearizability

go 1.27

require (
	github.com/anishathalye/porcupine v1.3.1
	github.com/ticketing-lock/ticketing/bindings/go v0.0.0
)

replace github.com/ticketing-lock/ticketing/bindings/go => ../
