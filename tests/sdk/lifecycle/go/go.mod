module github.com/ticketing-lock/ticketing/tests/sdk/lifecycle/go

go 1.27

require github.com/ticketing-lock/ticketing/bindings/go v0.0.0

replace github.com/ticketing-lock/ticketing/bindings/go => ../../../../bindings/go
