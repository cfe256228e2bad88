"""Support for test_incident_matrix.py."""
