apiVersion: v2
name: built-in
version: 1.0.0
