apiVersion: v2
name: ticketing
description: A distributed lock service with FIFO queues, leases and fencing tokens
version: 0.10.0
home: https://github.com/ticketing-lock/ticketing/blob/main/docs/operations/kubernetes.md
