"""pytest plugins of the integration tests; pytest.ini loads them."""
