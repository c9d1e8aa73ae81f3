SET stele.commit_in_parts = on;
